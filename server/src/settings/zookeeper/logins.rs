//! The fields of `ZooKeeper` that say who must log in, how, and who passes all ACLs.

use crate::kerberos::KerberosConfig;
use std::{fmt, io};
use zabkeeper_runtime_mio::config::parts::{JsonValue, ObjectFields};
use zabkeeper_runtime_mio::config::{ConfigError, ConfigErrorKind};
use zabkeeper_tree::api::{AclScheme, ZkId};

const KERBEROS_FIELDS: [&str; 5] =
    ["Keytab", "Principal", "RemoveHost", "RemoveRealm", "LocalRealm"];
const LOGIN_SCHEMES: [AclScheme; 3] = [AclScheme::Sasl, AclScheme::X509, AclScheme::Digest];
/// Length of a SHA-1 hash in Base64, without the final `=`.
const DIGEST_CHARACTER_COUNT: usize = 27;

#[derive(Clone, PartialEq, Eq, Default)]
pub(super) struct SuperUsers(pub(super) Vec<ZkId>);

/// Leaves out the ids, since a weak password could be found from a digest.
impl fmt::Debug for SuperUsers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SuperUsers").field("count", &self.0.len()).finish_non_exhaustive()
    }
}

pub(super) fn take_super_users(fields: &mut ObjectFields<'_>) -> Result<SuperUsers, ConfigError> {
    Ok(SuperUsers(take_parsed_list(fields, "SuperUsers", parse_super_user)?.unwrap_or_default()))
}

fn parse_super_user(text: &str) -> Result<ZkId, String> {
    let (scheme, id) = text.split_once(':').unwrap_or_default();
    match LOGIN_SCHEMES.into_iter().find(|it| it.name() == scheme && !id.is_empty()) {
        Some(scheme @ AclScheme::Digest) => {
            let id = check_digest(id.to_owned())
                .map_err(|error| format!("after \"digest:\", {error}"))?;
            Ok(ZkId { scheme, id })
        }
        Some(scheme) => Ok(ZkId { scheme, id: id.to_owned() }),
        None => Err("write sasl:NAME, x509:SUBJECT or digest:NAME:HASH".to_owned()),
    }
}

pub(super) fn take_required_schemes(
    fields: &mut ObjectFields<'_>,
) -> Result<Vec<AclScheme>, ConfigError> {
    let parse = |name: &str| {
        let known = LOGIN_SCHEMES.into_iter().chain([AclScheme::Ip]).find(|it| it.name() == name);
        known.ok_or_else(|| format!("{name:?} is unknown; write sasl, x509, digest or ip"))
    };
    Ok(take_parsed_list(fields, "RequiredSchemes", parse)?.unwrap_or_default())
}

pub(super) fn take_kerberos(
    zookeeper: &mut ObjectFields<'_>,
) -> Result<Option<KerberosConfig>, ConfigError> {
    let Some(json) = zookeeper.take("Kerberos") else { return Ok(None) };
    let mut fields =
        ObjectFields::new(zookeeper.file(), "ZooKeeper.Kerberos", json, &KERBEROS_FIELDS)?;
    let mut take_required = |name, advice| {
        let text = fields.take_string(name)?.filter(|text| !text.is_empty());
        text.ok_or_else(|| fields.error(name, ConfigErrorKind::Missing(advice)))
    };
    Ok(Some(KerberosConfig {
        keytab: take_required("Keytab", "name the file with the service's keys")?.into(),
        principal: take_required("Principal", "name the service, as in zookeeper/HOST@REALM")?,
        removes_host: fields.take_bool("RemoveHost")?.unwrap_or(false),
        removes_realm: fields.take_bool("RemoveRealm")?.unwrap_or(false),
        local_realm: fields.take_string("LocalRealm")?,
    }))
}

/// Takes a list of strings.
pub(super) fn take_parsed_list<T>(
    fields: &mut ObjectFields<'_>,
    name: &str,
    parse: impl Fn(&str) -> Result<T, String>,
) -> Result<Option<Vec<T>>, ConfigError> {
    let Some(list) = fields.take_list(name)? else { return Ok(None) };
    let items = list.iter().enumerate().map(|(index, json)| {
        let name = format!("{name}[{index}]");
        match json {
            JsonValue::Text(text) => parse(text).map_err(|why| fields.contradiction(&name, &why)),
            other => Err(fields.type_error(&name, "a string in quotes", other)),
        }
    });
    items.collect::<Result<_, _>>().map(Some)
}

pub(super) fn check_digest(line: String) -> io::Result<String> {
    let is_base64 = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'+' | b'/');
    let hash = line.split_once(':').and_then(|(_, hash)| hash.strip_suffix('='));
    if hash.is_some_and(|it| it.len() == DIGEST_CHARACTER_COUNT && it.bytes().all(is_base64)) {
        return Ok(line);
    }
    let reason = "write it as NAME:HASH, where HASH is the output of `printf NAME:PASSWORD | \
                  openssl dgst -sha1 -binary | base64`";
    Err(io::Error::new(io::ErrorKind::InvalidData, reason))
}
