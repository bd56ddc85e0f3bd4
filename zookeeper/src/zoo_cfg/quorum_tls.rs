//! The settings of TLS between ZooKeeper's servers.

use super::diagnostic::{Diagnostic, Location};
use super::properties::{Properties, Property};
use super::tls::JavaStore;

const KEY_PREFIX: &str = "ssl.quorum.";

/// `sslQuorum=true`, and the keys that belong to it.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct QuorumTls {
    /// The line of `sslQuorum`.
    pub location: Location,
    /// `ssl.quorum.keyStore.*`. If it is missing, [`Self::errors`] says so.
    pub key_store: Option<JavaStore>,
    /// Like [`Self::key_store`].
    pub trust_store: Option<JavaStore>,
    /// `ssl.quorum.hostnameVerification`.
    pub verifies_hosts: bool,
    /// The reasons why a node cannot use these settings.
    pub errors: Vec<Diagnostic>,
    /// What a node that uses these settings does differently.
    pub remarks: Vec<Diagnostic>,
}

impl QuorumTls {
    /// Without `sslQuorum=true`, it leaves the keys in `main`, where they have no effect. It never
    /// fails, because a node with other settings for TLS does not need these.
    pub(super) fn take(main: &mut Properties) -> Option<Self> {
        let switch = main.get("sslQuorum").filter(|key| key.value.eq_ignore_ascii_case("true"))?;
        let mut tls = Self {
            location: switch.location.clone(),
            key_store: JavaStore::take(main, "ssl.quorum.keyStore"),
            trust_store: JavaStore::take(main, "ssl.quorum.trustStore"),
            verifies_hosts: true,
            errors: Vec::new(),
            remarks: Vec::new(),
        };
        // A node always reloads the stores.
        main.take("sslQuorumReloadCertFiles");
        tls.check_stores_are_named();
        for property in main.take_with_prefix(KEY_PREFIX) {
            if !property.value.is_empty() {
                tls.judge_key(&property);
            }
        }
        tls.judge_other_security(main);
        Some(tls)
    }

    fn check_stores_are_named(&mut self) {
        for (store, name) in [(&self.key_store, "keyStore"), (&self.trust_store, "trustStore")] {
            if store.is_none() {
                self.errors.push(self.location.diagnostic(format!(
                    "sslQuorum needs {KEY_PREFIX}{name}.location; write it here, pass Java's flag in \
                     SERVER_JVMFLAGS, or add the section Tls to a JSON file that zabkeeper.settings \
                     names"
                )));
            }
        }
    }

    /// The value of an unknown key is never quoted, because it may be a password.
    fn judge_key(&mut self, property: &Property) {
        let Property { key, value, location } = property;
        let has_value = |expected: &str| value.eq_ignore_ascii_case(expected);
        let describe = |text: &str| location.diagnostic(format!("{key}: {text}"));
        match key.trim_prefix(KEY_PREFIX) {
            "hostnameVerification" | "clientHostnameVerification" if has_value("true") => {}
            "hostnameVerification" if has_value("false") => {
                self.verifies_hosts = false;
                self.remarks.push(describe(
                    "without it, everybody whose certificate the trust store accepts can act as a \
                     node, and read or change all data. If that includes clients, turn it on",
                ));
            }
            "hostnameVerification" => {
                self.errors.push(property.invalid("it must be true or false"));
            }
            "clientHostnameVerification" => self.remarks.push(describe(
                "ssl.quorum.hostnameVerification applies to both ends of a connection",
            )),
            "clientAuth" if has_value("need") => {}
            "clientAuth" => {
                self.remarks.push(describe("nodes always demand a certificate from each other"));
            }
            "protocol" | "enabledProtocols" | "ciphersuites" => self.remarks.push(describe(
                "it has no effect; nodes use only TLS 1.3, with AES-GCM or ChaCha20",
            )),
            "allowReverseDnsLookup" if has_value("true") => self.remarks.push(describe(
                "there are no reverse lookups; a certificate must name a host as server.N has it",
            )),
            // These choose Java's implementation, and restrict nothing.
            "sslProvider" | "handshakeDetectionTimeoutMillis" => {}
            _ if property.is_off() => {}
            _ => self.errors.push(describe(
                "nodes check only the issuer, the dates and the hosts of each other's certificates, \
                 and no revocation; remove the key if that is enough",
            )),
        }
    }

    fn judge_other_security(&mut self, main: &Properties) {
        let key_that_is_on = |key| main.get(key).filter(|property| !property.is_off());
        if let Some(Property { key, location, .. }) = key_that_is_on("portUnification") {
            self.remarks.push(location.diagnostic(format!(
                "{key}: nodes accept only TLS from each other, so all servers need sslQuorum"
            )));
        }
        let requirement = key_that_is_on("quorum.auth.serverRequireSasl");
        if let Some(Property { key, location, .. }) = requirement.filter(|_| !self.verifies_hosts) {
            self.errors.push(location.diagnostic(format!(
                "{key}: nodes do not log in to each other, so every trusted certificate would be \
                 enough; turn ssl.quorum.hostnameVerification on, or remove this key if the trust \
                 store accepts only servers"
            )));
        } else if let Some(Property { key, location, .. }) =
            requirement.or(key_that_is_on("quorum.auth.enableSasl"))
        {
            self.remarks.push(location.diagnostic(format!(
                "{key}: nodes authenticate each other only with their certificates, not with SASL"
            )));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn take(lines: &str) -> Option<QuorumTls> {
        let stores = "ssl.quorum.keyStore.location=k\nssl.quorum.trustStore.location=t";
        let text = format!("sslQuorum=true\n{stores}\n{lines}");
        QuorumTls::take(&mut Properties::parse("f", text.as_bytes()).unwrap())
    }

    #[test]
    fn each_key_that_a_node_does_not_follow_gets_an_error_or_a_remark() {
        const ANY_HOST: &str = "ssl.quorum.hostnameVerification=false";
        for (lines, error_count, remark_count) in [
            ("ssl.quorum.clientAuth=NEED\nssl.quorum.crl=false\nssl.quorum.ocsp=", 0, 0),
            ("ssl.quorum.keyStore.password=secret\nssl.quorum.hostnameVerification=True", 0, 0),
            ("ssl.quorum.clientAuth=none\nssl.quorum.ciphersuites=A\nportUnification=true", 0, 3),
            ("ssl.quorum.crl=true\nssl.quorum.ocsp=true\nssl.quorum.keyPassword=secret", 3, 0),
            ("ssl.quorum.hostnameVerification=no", 1, 0),
            ("ssl.quorum.trustStore.location=", 1, 0),
            ("quorum.auth.serverRequireSasl=true", 0, 1),
            (ANY_HOST, 0, 1),
            (&format!("{ANY_HOST}\nquorum.auth.serverRequireSasl=true"), 1, 1),
        ] {
            let tls = take(lines).unwrap();
            assert_eq!(
                (tls.errors.len(), tls.remarks.len()),
                (error_count, remark_count),
                "{lines}"
            );
            assert_eq!(tls.verifies_hosts, !lines.contains(ANY_HOST));
            assert!(!format!("{tls:?}").contains("secret"));
        }
        assert_eq!(take("sslQuorum=false"), None);
    }
}
