//! Certificates for single nodes, and settings for a TLS client that is independent of the
//! product's.

use crate::support::{Connection, Http, Port, TestNode, own_host};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, RootCertStore};
use serde_json::json;
use std::fs;
use std::sync::Arc;
use tempfile::TempDir;
use zabkeeper_client::parts::tls::provider;
use zabkeeper_server::certs::{Authority, Validity};

pub(crate) const FILE_TOKEN: &str = "the-token-of-the-file";

/// A directory with certificates for `node`, `admin`, `alice` and `bob`.
pub(crate) struct Certificates {
    pub(crate) authority: Authority,
    dir: TempDir,
}

impl Certificates {
    pub(crate) fn new() -> Self {
        let authority = Authority::create("main").unwrap();
        let dir = tempfile::tempdir().unwrap();
        // supervisor.py starts its own nodes, at 127.0.0.1.
        let hosts = [&own_host().to_string(), "127.0.0.1"];
        let node = authority.issue_node(&hosts, Validity::node()).unwrap();
        node.write(&dir.path().join("node")).unwrap();
        for name in ["admin", "alice", "bob"] {
            let client = authority.issue_client(name, Validity::client()).unwrap();
            client.write(&dir.path().join(name)).unwrap();
        }
        fs::write(dir.path().join("file-token"), FILE_TOKEN).unwrap();
        Self { authority, dir }
    }

    pub(crate) fn path(&self, name: &str) -> String {
        self.dir.path().join(name).to_str().unwrap().to_owned()
    }

    /// Configures a node with these certificates and an admin port. Commands act as `admin`.
    pub(crate) fn node(&self, mode: &str) -> TestNode {
        let [ca, cert, key] =
            ["node/ca.crt", "node/node.crt", "node/node.key"].map(|it| self.path(it));
        let tls = json!({"Ca": ca, "Cert": cert, "Key": key, "Mode": mode, "ReloadMs": 20});
        let mut node = TestNode::new().with_port(Port::Admin).with(json!({"Tls": tls}));
        node.credentials = Some(self.path("admin").into());
        node
    }

    /// Like [`Self::node`], and the admin port accepts [`FILE_TOKEN`].
    pub(crate) fn node_with_token(&self, mode: &str) -> TestNode {
        self.node(mode).with(json!({"AdminTokenFile": self.path("file-token")}))
    }

    /// A client of a node's admin port, with the certificate of `user` if there is one.
    pub(crate) fn https(&self, node: &TestNode, user: Option<&str>) -> Http {
        node.http().with_tls(self.client_config(user))
    }

    /// A connection of [`Self::https`], which is kept alive.
    pub(crate) fn connect(&self, node: &TestNode, user: Option<&str>) -> Connection {
        self.https(node, user).connect().unwrap()
    }

    /// The settings of a client, with the certificate of `user` if there is one.
    pub(crate) fn client_config(&self, user: Option<&str>) -> Arc<ClientConfig> {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_file(self.path("node/ca.crt")).unwrap()).unwrap();
        let builder = ClientConfig::builder_with_provider(provider());
        let builder =
            builder.with_safe_default_protocol_versions().unwrap().with_root_certificates(roots);
        let config = match user {
            None => builder.with_no_client_auth(),
            Some(user) => {
                let file = if user == "node" { "node" } else { "client" };
                let [cert, key] =
                    ["crt", "key"].map(|it| self.path(&format!("{user}/{file}.{it}")));
                let chain = vec![CertificateDer::from_pem_file(cert).unwrap()];
                builder
                    .with_client_auth_cert(chain, PrivateKeyDer::from_pem_file(key).unwrap())
                    .unwrap()
            }
        };
        Arc::new(config)
    }
}
