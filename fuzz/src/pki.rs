//! Certificates and keys. Each process generates its own, so that the corpus contains no key.

use std::sync::LazyLock;
use zabkeeper_runtime_mio::tls::{NodeTls, TlsConfig};
use zabkeeper_server::certs::{Authority, Credentials, Validity};

pub(crate) const ENSEMBLE: &str = "main";
pub(crate) const USER: &str = "billing";

pub(crate) struct Pki {
    pub(crate) node: Credentials,
    pub(crate) user: Credentials,
    /// A node's certificate from another CA with the same name.
    pub(crate) impostor: Credentials,
}

pub(crate) static PKI: LazyLock<Pki> = LazyLock::new(|| {
    let authority = Authority::create(ENSEMBLE).expect("a valid name");
    let other_authority = Authority::create(ENSEMBLE).expect("a valid name");
    let hosts = ["localhost", "127.0.0.1"];
    Pki {
        node: authority.issue_node(&hosts, Validity::node()).expect("valid hosts"),
        user: authority.issue_client(USER, Validity::client()).expect("a valid name"),
        impostor: other_authority.issue_node(&hosts, Validity::node()).expect("valid hosts"),
    }
});

/// The files are deleted at once. The node keeps what it has read.
pub(crate) static NODE_TLS: LazyLock<NodeTls> = LazyLock::new(|| {
    let dir = tempfile::tempdir().expect("a temporary directory");
    PKI.node.write(dir.path()).expect("the directory is writable");
    TlsConfig::from_dir(dir.path()).open().expect("the files match")
});
