//! The server's side of SASL with the mechanism GSSAPI (RFC 4752), without a security layer.
//!
//! Accepting a ticket reads the keytab and writes the replay cache, so the event loop must not do it.

mod gssapi;

use gssapi::{AcceptedTicket, Credential, SecurityContext};
use rustix::fs::{Access, access};
use std::env;
use std::ffi::CString;
use std::fs::File;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;
use zabkeeper_zookeeper::SaslStep;

const NO_SECURITY_LAYER: u8 = 1;
/// A KDC can give tickets with this name to anybody (RFC 8062).
const ANONYMOUS_PREFIX: &str = "WELLKNOWN/ANONYMOUS@";

/// The values of `ZooKeeper.Kerberos`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct KerberosConfig {
    pub(crate) keytab: PathBuf,
    pub(crate) principal: String,
    pub(crate) removes_host: bool,
    pub(crate) removes_realm: bool,
    /// `None` stands for the realm of the service.
    pub(crate) local_realm: Option<String>,
}

impl KerberosConfig {
    /// Fails if the library, the keytab or the principal's key is missing, or no login could succeed.
    pub(crate) fn check(&self) -> Result<(), String> {
        let opened = File::open(&self.keytab).map_err(|error| error.to_string());
        opened.and_then(|_| self.credential()?.principal()).map(drop).map_err(|reason| {
            let (principal, keytab) = (&self.principal, self.keytab.display());
            format!("cannot use the Kerberos key of {principal} in {keytab}: {reason}")
        })?;
        check_replay_cache()
    }

    fn credential(&self) -> Result<Credential, String> {
        Credential::acquire(&self.keytab_name()?, Some(&self.principal))
    }

    fn keytab_name(&self) -> Result<CString, String> {
        // Kerberos reads "TYPE:path". Without "FILE:", it would split the path at its first colon.
        let name = CString::new([b"FILE:", self.keytab.as_os_str().as_bytes()].concat());
        name.map_err(|error| error.to_string())
    }

    /// Like Java, accepts a ticket for `service` whatever the version number of its key. The library
    /// does that only if the credential names no principal.
    fn accept_any_key_version(&self, token: &[u8], service: &str) -> Option<AcceptedTicket> {
        let ticket =
            Credential::acquire(&self.keytab_name().ok()?, None).ok()?.accept(token).ok()?;
        (ticket.context.service_principal().ok()? == service).then_some(ticket)
    }

    /// Only names of the local realm are shortened, so that no other realm can claim them.
    fn sasl_id(&self, client: &str, service: &str) -> Result<String, String> {
        if client.starts_with(ANONYMOUS_PREFIX) {
            return Err("the ticket is anonymous; use the ticket of a user".into());
        }
        let service_realm = service.rsplit_once('@').map(|(_, realm)| realm);
        let local_realm = self.local_realm.as_deref().or(service_realm);
        let is_simple = !client.contains('\\') && client.matches('/').count() <= 1;
        let parts = client.split_once('@');
        let Some((mut name, realm)) = parts.filter(|(_, it)| is_simple && Some(*it) == local_realm)
        else {
            return Ok(client.to_owned());
        };
        if self.removes_host
            && let Some((user, _host)) = name.split_once('/')
        {
            name = user;
        }
        Ok(if self.removes_realm { name.to_owned() } else { format!("{name}@{realm}") })
    }
}

/// The library opens its replay cache only when it accepts a ticket.
fn check_replay_cache() -> Result<(), String> {
    if ["KRB5RCACHENAME", "KRB5RCACHETYPE"].iter().any(|name| env::var_os(name).is_some()) {
        return Ok(());
    }
    let dir = ["KRB5RCACHEDIR", "TMPDIR"].iter().find_map(env::var_os);
    let dir = dir.unwrap_or_else(|| "/var/tmp".into());
    access(&dir, Access::WRITE_OK).map_err(|error| {
        format!(
            "cannot write Kerberos's replay cache in {}: {error}; set KRB5RCACHEDIR to a writable \
             directory",
            dir.display()
        )
    })
}

/// The login of one connection.
#[derive(Default)]
pub(crate) struct Exchange(Option<VerifiedClient>);

struct VerifiedClient {
    context: SecurityContext,
    id: String,
    has_received_offer: bool,
}

impl Exchange {
    /// Processes the client's next token. The exchange ends with a user or an error.
    pub(crate) fn step(
        &mut self,
        config: &KerberosConfig,
        token: Vec<u8>,
    ) -> Result<SaslStep, String> {
        match &mut self.0 {
            None => self.accept_ticket(config, &token),
            Some(client) if client.has_received_offer => client.finish(token),
            Some(client) if token.is_empty() => client.offer_security_layers(),
            Some(_) => Err("the second token is not empty; check the client library".into()),
        }
    }

    fn accept_ticket(&mut self, config: &KerberosConfig, token: &[u8]) -> Result<SaslStep, String> {
        let credential = config.credential()?;
        let service = credential.principal()?;
        let ticket = credential
            .accept(token)
            .or_else(|error| config.accept_any_key_version(token, &service).ok_or(error))?;
        let id = config.sasl_id(&ticket.client_principal, &service)?;
        let client = self.0.insert(VerifiedClient {
            context: ticket.context,
            id,
            has_received_offer: false,
        });
        if ticket.reply_token.is_empty() {
            return client.offer_security_layers();
        }
        Ok(SaslStep { reply_token: Some(ticket.reply_token), user: None })
    }
}

impl VerifiedClient {
    fn offer_security_layers(&mut self) -> Result<SaslStep, String> {
        self.has_received_offer = true;
        let offer = self.context.wrap(&[NO_SECURITY_LAYER, 0, 0, 0])?;
        Ok(SaslStep { reply_token: Some(offer), user: None })
    }

    /// The answer ends with a name that the client has chosen, which must never become its id.
    fn finish(&mut self, token: Vec<u8>) -> Result<SaslStep, String> {
        match self.context.unwrap(token)?[..] {
            [NO_SECURITY_LAYER, _, _, _, ..] => {
                Ok(SaslStep { reply_token: None, user: Some(self.id.clone()) })
            }
            _ => Err("the client asks for a security layer; use the qop auth, and TLS".into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sasl_id(client: &str, removes_host: bool, removes_realm: bool) -> Result<String, String> {
        let config = KerberosConfig {
            keytab: "k".into(),
            principal: "zk/a".into(),
            removes_host,
            removes_realm,
            local_realm: Some("MAIN".into()),
        };
        config.sasl_id(client, "zk/a@OTHER")
    }

    #[test]
    fn host_and_realm_are_removed_independently() {
        assert_eq!(sasl_id("hbase/b@MAIN", false, false).unwrap(), "hbase/b@MAIN");
        assert_eq!(sasl_id("hbase/b@MAIN", true, false).unwrap(), "hbase@MAIN");
        assert_eq!(sasl_id("hbase/b@MAIN", false, true).unwrap(), "hbase/b");
        assert_eq!(sasl_id("hbase/b@MAIN", true, true).unwrap(), "hbase");
    }

    #[test]
    fn foreign_and_unusual_names_stay_whole_and_anonymous_ones_are_refused() {
        for name in
            ["a/b@OTHER", "a@main", r"a\@MAIN@OTHER", r"a@X\@MAIN", r"a\/b@MAIN", "a/b/c@MAIN"]
        {
            assert_eq!(sasl_id(name, true, true).unwrap(), name);
        }
        assert!(sasl_id("WELLKNOWN/ANONYMOUS@MAIN", true, true).is_err());
    }
}
