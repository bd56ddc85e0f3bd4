//! The keys that require a login, or exempt clients from ACLs.

use super::diagnostic::{Diagnostic, Location};
use super::properties::Properties;

/// The beginnings of the keys that name super users, and the scheme of each.
const SUPER_USER_KEYS: [(&str, &str); 3] = [
    ("superUser", "sasl"),
    ("X509AuthenticationProvider.superUser", "x509"),
    ("DigestAuthenticationProvider.superDigest", "digest"),
];

/// Who must log in, and who passes all ACLs.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct LoginSettings {
    /// A client needs an id in one of these schemes. Empty if it needs none.
    pub required_schemes: Vec<String>,
    /// Ids in the form `SCHEME:ID`.
    pub super_users: Vec<String>,
    /// `skipACL`.
    pub skips_acl: bool,
    /// The line of `kerberos.removeHostFromPrincipal`, if that is on.
    pub removes_host: Option<Location>,
    /// The line of `kerberos.removeRealmFromPrincipal`, if that is on.
    pub removes_realm: Option<Location>,
}

impl LoginSettings {
    pub(super) fn take(main: &mut Properties) -> Result<Self, Diagnostic> {
        let mut super_users = Vec::new();
        for (key, scheme) in SUPER_USER_KEYS {
            // Since ZooKeeper 3.9, further users have keys such as `superUser.1`.
            let further = main.take_with_prefix(&format!("{key}."));
            let users =
                main.take(key).into_iter().chain(further.into_iter().filter(|_| scheme == "sasl"));
            super_users
                .extend(users.filter(|it| !it.is_off()).map(|it| format!("{scheme}:{}", it.value)));
        }
        Ok(Self {
            required_schemes: take_required_schemes(main)?,
            super_users,
            skips_acl: main.take("skipACL").is_some_and(|property| property.value == "yes"),
            removes_host: main.take_if_true("kerberos.removeHostFromPrincipal")?,
            removes_realm: main.take_if_true("kerberos.removeRealmFromPrincipal")?,
        })
    }
}

fn take_required_schemes(main: &mut Properties) -> Result<Vec<String>, Diagnostic> {
    let enforced = main.take_if_true("enforce.auth.enabled")?;
    let list = main.take("enforce.auth.schemes").map(|it| it.value).unwrap_or_default();
    if main.take_if_true("sessionRequireClientSASLAuth")?.is_some() {
        return Ok(vec!["sasl".to_owned()]);
    }
    let Some(location) = enforced else { return Ok(Vec::new()) };
    let schemes = list.split(',').map(str::trim).filter(|scheme| !scheme.is_empty());
    let schemes: Vec<_> = schemes.map(str::to_owned).collect();
    if schemes.is_empty() {
        return Err(location.diagnostic("enforce.auth.schemes is missing; set it, such as to sasl"));
    }
    Ok(schemes)
}
