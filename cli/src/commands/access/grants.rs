//! Grants as text, such as `read,watch:/app`, and as JSON.

use crate::keys::{parse_key, printable_path};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use zabkeeper_tree::api::{AccessError, Grant, Path, Permission, RoleInfo};

const PERMISSIONS: [Permission; 4] =
    [Permission::Read, Permission::Write, Permission::Watch, Permission::Admin];

/// The grants that one word of the command line names.
#[derive(Clone, Debug)]
pub(crate) struct GrantList(Vec<Grant>);

pub(super) fn parse_permission(text: &str) -> Result<Permission, String> {
    let permission = PERMISSIONS.into_iter().find(|permission| permission.to_string() == text);
    permission.ok_or_else(|| format!("'{text}' is no permission; use read, write, watch or admin"))
}

pub(super) fn parse_grants(text: &str) -> Result<GrantList, String> {
    let Some((permissions, prefix)) = text.split_once(':') else {
        return Err("write permissions and a prefix, like read,write:/app or admin:/".to_owned());
    };
    let permissions = permissions.split(',').map(parse_permission);
    let permissions: Vec<_> = permissions.collect::<Result<_, _>>()?;
    if prefix.ends_with('*') {
        return Err(
            "a prefix covers all keys below it, and has no wildcards: write /app".to_owned()
        );
    }
    // `/$UNSET/` must not become the root.
    let trimmed = prefix.strip_suffix('/').filter(|rest| !rest.is_empty() && !rest.ends_with('/'));
    let prefix =
        parse_key(trimmed.unwrap_or(prefix)).map_err(|reason| format!("the prefix: {reason}"))?;
    if permissions.contains(&Permission::Admin) && !prefix.is_root() {
        return Err(AccessError::AdminOnPrefix.to_string());
    }
    let grant = |permission| Grant { prefix: prefix.clone(), permission };
    Ok(GrantList(permissions.into_iter().map(grant).collect()))
}

/// The grants of all words, each only once.
pub(super) fn merge(lists: &[GrantList]) -> Vec<Grant> {
    let mut grants: Vec<_> = lists.iter().flat_map(|list| list.0.iter().cloned()).collect();
    grants.sort();
    grants.dedup();
    grants
}

/// One word for each prefix, in the form that [`parse_grants`] reads.
pub(super) fn format_grants(grants: &[Grant]) -> Vec<String> {
    let mut by_prefix: BTreeMap<&Path, Vec<String>> = BTreeMap::new();
    for grant in grants {
        by_prefix.entry(&grant.prefix).or_default().push(grant.permission.to_string());
    }
    let format = |(prefix, permissions): (&Path, Vec<String>)| {
        format!("{}:{}", permissions.join(","), printable_path(prefix))
    };
    by_prefix.into_iter().map(format).collect()
}

pub(super) fn role_json(role: &RoleInfo) -> Value {
    let grant_json = |grant: &Grant| json!({"permission": grant.permission.to_string(), "prefix": grant.prefix.to_string()});
    let grants: Vec<_> = role.grants.iter().map(grant_json).collect();
    json!({"role": role.name.as_str(), "grants": grants})
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn grants_are_printed_as_they_are_typed() {
        let words = ["watch,read:app/", "read:/app", "admin:/", "write:/a:b"];
        let grants = merge(&words.map(|word| parse_grants(word).unwrap()));
        assert_eq!(format_grants(&grants), ["admin:/", "write:/a:b", "read,watch:/app"]);
    }

    #[test]
    fn a_slip_never_grants_the_root() {
        for (text, expected) in [
            ("read:", "it is empty"),
            ("read://", "the prefix"),
            ("/app", "like read,write:/app"),
            (":/app", "is no permission"),
            ("rw:/app", "is no permission"),
            ("read:/app/*", "no wildcards"),
            ("admin:/app", "only on /"),
        ] {
            let error = parse_grants(text).unwrap_err();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
