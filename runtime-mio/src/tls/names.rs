//! Maps the names in a verified certificate to an identity.

use super::settings::is_exact_name;
use zabkeeper_client::parts::tls::CertificateInfo;
use zabkeeper_client::parts::tls::node_name;
use zabkeeper_tree::api::{AccessName, VerifiedIdentity};

/// All names that Zabkeeper defines end with it.
const RESERVED_SUFFIX: &str = ".zabkeeper.internal";
/// Maximum number of names that a log line quotes.
const MAX_QUOTED_NAMES: usize = 4;

/// What the issuer and the usages of a certificate allow it to be.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct AllowedIdentities {
    /// True if it is from `Ca`, not from `ClientCa`, and also valid for servers.
    pub(super) may_be_node: bool,
    /// True if it is from the CA for clients, so that names of another PKI count.
    pub(super) has_client_issuer: bool,
}

#[derive(Debug)]
pub(super) struct NamePolicy {
    ensemble: String,
    node_names: Vec<String>,
    admins: Vec<String>,
}

impl NamePolicy {
    pub(super) fn new(ensemble: &str, node_names: &[String], admins: &[String]) -> Self {
        let mut node_names = normalize(node_names);
        if node_names.is_empty() {
            node_names.push(node_name(ensemble));
        }
        Self { ensemble: ensemble.to_owned(), node_names, admins: normalize(admins) }
    }

    /// `names` come from [`normalize`]. The error says why the certificate is refused.
    pub(super) fn classify(
        &self,
        names: Vec<String>,
        allowed: AllowedIdentities,
    ) -> Result<VerifiedIdentity, String> {
        let users: Vec<AccessName> = names.iter().filter_map(|name| self.user_of(name)).collect();
        let has_node_name = names.iter().any(|name| self.node_names.contains(name));
        if users.len() + usize::from(has_node_name) > 1 {
            return Err(format!(
                "the certificate has the names of several users, or of a user and a node ({}); \
                 issue one certificate for each",
                quote(&names)
            ));
        }
        if has_node_name && allowed.may_be_node {
            return Ok(VerifiedIdentity::Node);
        }
        if has_node_name {
            return Err(
                "the certificate has a node's name, but it is from Tls.ClientCa, or lacks \
                        the usage serverAuth; issue it from Tls.Ca, for serverAuth and clientAuth"
                    .to_owned(),
            );
        }
        if allowed.has_client_issuer && names.iter().any(|name| self.admins.contains(name)) {
            return Ok(VerifiedIdentity::Admin);
        }
        match users.into_iter().next() {
            Some(user) if user.as_str() == AccessName::ADMIN => Ok(VerifiedIdentity::Admin),
            Some(user) => Ok(VerifiedIdentity::UserName(user)),
            None => self.classify_other_names(names, allowed),
        }
    }

    fn classify_other_names(
        &self,
        names: Vec<String>,
        allowed: AllowedIdentities,
    ) -> Result<VerifiedIdentity, String> {
        if names.is_empty() {
            return Err("the certificate has no exact DNS or URI name; put the name into its \
                        subject alternative names, since the CN and wildcards do not count"
                .to_owned());
        }
        if names.iter().any(|name| name.ends_with(RESERVED_SUFFIX)) {
            return Err(format!(
                "the certificate is for {}, which belongs to another ensemble or is neither a \
                 node nor a user; use a certificate of the ensemble {} (Tls.Ensemble, \
                 Tls.NodeNames)",
                quote(&names),
                self.ensemble
            ));
        }
        if !allowed.has_client_issuer {
            return Err(format!(
                "the certificate for {} is from Tls.Ca, but is not a node's; add its name to \
                 Tls.NodeNames, or issue it from Tls.ClientCa",
                quote(&names)
            ));
        }
        Ok(VerifiedIdentity::CertificateNames(names))
    }

    pub(super) fn describe_missing_node_name(&self, names: &[String]) -> String {
        format!(
            "the certificate for {} is not a node's, which needs the name {}; use one from \
             `zabkeeper certs node`, or list its name in Tls.NodeNames",
            quote(names),
            quote(&self.node_names)
        )
    }

    pub(super) fn is_user_or_node(&self, name: &str) -> bool {
        self.user_of(name).is_some() || self.node_names.iter().any(|it| it == name)
    }

    fn user_of(&self, name: &str) -> Option<AccessName> {
        let rest = name.strip_suffix(RESERVED_SUFFIX)?.strip_suffix(self.ensemble.as_str())?;
        AccessName::parse(rest.strip_suffix(".user.")?).ok()
    }
}

/// The ensemble in the first default name of a node.
pub(super) fn find_ensemble(names: &[String]) -> Option<&str> {
    names.iter().find_map(|name| {
        let ensemble = name.strip_circumfix("node.", RESERVED_SUFFIX)?;
        AccessName::parse(ensemble).is_ok().then_some(ensemble)
    })
}

/// Removes wildcards and duplicates, and writes DNS names in lower case. URIs keep their case.
pub(super) fn normalize(names: &[String]) -> Vec<String> {
    let fold =
        |name: &String| if name.contains(':') { name.clone() } else { name.to_ascii_lowercase() };
    let mut names: Vec<String> = names.iter().filter(|it| is_exact_name(it)).map(fold).collect();
    names.sort();
    names.dedup();
    names
}

/// The names and addresses by which a client can verify the holder of a certificate.
pub fn host_names(holder: &CertificateInfo) -> Vec<String> {
    let names = holder.dns_names.iter().filter(|name| !name.ends_with(RESERVED_SUFFIX));
    names.cloned().chain(holder.ip_addresses.iter().map(ToString::to_string)).collect()
}

pub fn quote(names: &[String]) -> String {
    let quoted: Vec<String> =
        names.iter().take(MAX_QUOTED_NAMES).map(|name| format!("{name:.253}")).collect();
    let rest = if names.len() > MAX_QUOTED_NAMES { ", ..." } else { "" };
    format!("{}{rest}", quoted.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: &str = "node.main.zabkeeper.internal";
    const BILLING: &str = "billing.user.main.zabkeeper.internal";
    const ANY: AllowedIdentities = AllowedIdentities { may_be_node: true, has_client_issuer: true };

    fn strings(names: &[&str]) -> Vec<String> {
        names.iter().map(|name| (*name).to_owned()).collect()
    }

    fn classify(policy: &NamePolicy, names: &[&str]) -> Result<VerifiedIdentity, String> {
        policy.classify(normalize(&strings(names)), ANY)
    }

    #[test]
    fn default_names_identify_nodes_and_users() {
        let policy = NamePolicy::new("main", &[], &[]);
        assert_eq!(classify(&policy, &["a.example", NODE]), Ok(VerifiedIdentity::Node));
        let billing = VerifiedIdentity::UserName("billing".parse().unwrap());
        assert_eq!(classify(&policy, &[BILLING, &BILLING.to_uppercase()]), Ok(billing));
        let admin = "admin.user.main.zabkeeper.internal";
        assert_eq!(classify(&policy, &[admin]), Ok(VerifiedIdentity::Admin));
        let other = format!("{NODE}.example");
        let names = VerifiedIdentity::CertificateNames(vec![other.clone()]);
        assert_eq!(classify(&policy, &[&other, "*.example"]), Ok(names));
    }

    #[test]
    fn foreign_partial_wildcard_and_ambiguous_names_are_refused() {
        let policy = NamePolicy::new("main", &[], &[]);
        let refused: [&[&str]; 10] = [
            &[],
            &["*.main.zabkeeper.internal"],
            &["*.user.main.zabkeeper.internal"],
            &["main.zabkeeper.internal"],
            &["x.admin.user.main.zabkeeper.internal"],
            &["admin.user.domain.zabkeeper.internal"],
            &["node.test.zabkeeper.internal", "a.example"],
            &["admin.user.test.zabkeeper.internal"],
            &[NODE, BILLING],
            &[BILLING, "admin.user.main.zabkeeper.internal"],
        ];
        for names in refused {
            assert!(classify(&policy, names).is_err(), "{names:?}");
        }
    }

    #[test]
    fn configured_names_need_the_right_issuer() {
        let ops = "spiffe://example/Ops";
        let policy = NamePolicy::new("main", &strings(&["ZK1.example"]), &strings(&[ops]));
        assert_eq!(classify(&policy, &["zk1.Example"]), Ok(VerifiedIdentity::Node));
        assert!(classify(&policy, &[NODE]).is_err(), "NodeNames replaces the default name");
        assert_eq!(classify(&policy, &[ops]), Ok(VerifiedIdentity::Admin));
        assert_ne!(classify(&policy, &["spiffe://example/ops"]), Ok(VerifiedIdentity::Admin));

        let from_client_ca = AllowedIdentities { may_be_node: false, ..ANY };
        assert!(policy.classify(strings(&["zk1.example"]), from_client_ca).is_err());
        let from_node_ca = AllowedIdentities { has_client_issuer: false, ..ANY };
        assert!(policy.classify(strings(&[ops]), from_node_ca).is_err());
        assert!(policy.classify(strings(&[BILLING]), from_node_ca).is_ok());
    }
}
