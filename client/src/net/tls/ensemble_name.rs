//! The DNS names by which certificates identify nodes and users. They are never resolved.

use zabkeeper_tree::api::AccessName;

const DOMAIN_SUFFIX: &str = ".zabkeeper.internal";

/// The common name of the CA that `zabkeeper certs init` creates.
pub fn authority_name(ensemble: &str) -> String {
    format!("{ensemble}{DOMAIN_SUFFIX}")
}

/// The name in the certificates of all nodes of an ensemble.
pub fn node_name(ensemble: &str) -> String {
    format!("node.{ensemble}{DOMAIN_SUFFIX}")
}

/// The name in the certificate of a user.
pub fn user_name(user: &str, ensemble: &str) -> String {
    format!("{user}.user.{ensemble}{DOMAIN_SUFFIX}")
}

/// The meaning of a name that [`authority_name`], [`node_name`] or [`user_name`] has formed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct EnsembleName {
    /// The name of the ensemble, in lower case.
    pub ensemble: String,
    /// The node, user or CA that the name identifies.
    pub holder: NameHolder,
}

/// The one to whom an [`EnsembleName`] belongs.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum NameHolder {
    /// The CA.
    Authority,
    /// Any node.
    Node,
    /// This user.
    User(AccessName),
}

impl EnsembleName {
    /// `None` for any other name, and for a name with a wildcard.
    pub fn parse(name: &str) -> Option<Self> {
        let name = name.to_ascii_lowercase();
        let labels: Vec<_> = name.strip_suffix(DOMAIN_SUFFIX)?.split('.').collect();
        let (ensemble, holder) = match labels[..] {
            [ensemble] => (ensemble, NameHolder::Authority),
            ["node", ensemble] => (ensemble, NameHolder::Node),
            [user, "user", ensemble] => (ensemble, NameHolder::User(user.parse().ok()?)),
            _ => return None,
        };
        let is_label = AccessName::parse(ensemble).is_ok();
        is_label.then(|| Self { ensemble: ensemble.to_owned(), holder })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_parsed_as_they_were_formed() {
        let user = NameHolder::User("node".parse().unwrap());
        for (name, holder) in [
            (authority_name("user"), NameHolder::Authority),
            (node_name("user").to_uppercase(), NameHolder::Node),
            (user_name("node", "user"), user),
        ] {
            let expected = EnsembleName { ensemble: "user".to_owned(), holder };
            assert_eq!(EnsembleName::parse(&name), Some(expected));
        }
    }

    #[test]
    fn wildcards_and_partial_names_mean_nothing() {
        for labels in ["*.main", "*.user.main", "node.*", "*", "", "a.node.main", "a.b.user.main"] {
            assert_eq!(EnsembleName::parse(&format!("{labels}{DOMAIN_SUFFIX}")), None, "{labels}");
        }
        assert_eq!(EnsembleName::parse("node.main.zabkeeper.internal.example.com"), None);
    }
}
