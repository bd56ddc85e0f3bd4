//! A client of ZooKeeper's protocol over TLS. Like ZooKeeper's own clients, it resumes its session
//! and its watch at another node when it loses the connection.

use crate::cli_support::{TEST_TIMEOUT, wait_until};
use crate::releases::DAY_MILLIS;
use crate::support::{Port, TestEnsemble};
use crate::zookeeper_client::{ZkClient, create_request};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use std::assert_matches;
use std::net::TcpStream;
use std::path::Path;
use std::sync::Arc;
use zabkeeper_client::parts::tls::provider;
use zabkeeper_tree::api::ZkEventKind;
use zabkeeper_zookeeper::client::{
    ConnectRequest, CreateFlags, Event, Request, Response, SetWatches,
};

const NO_NODE: i32 = -101;
const NODE_EXISTS: i32 = -110;

type Connection = ZkClient<StreamOwned<ClientConnection, TcpStream>>;

pub(crate) struct TlsClient {
    config: Arc<ClientConfig>,
    /// The ZooKeeper ports of all nodes, beginning with the current one.
    addrs: Vec<String>,
    connection: Connection,
    /// The requests that a new connection needs again.
    logins: Vec<Request>,
    /// The missing node on which the client has a watch.
    watched: Option<String>,
}

impl TlsClient {
    /// Opens a session with the certificate of `user`.
    pub(crate) fn open(ensemble: &TestEnsemble, node: usize, user: &str) -> Self {
        Self::connect(ensemble, node, user, &ConnectRequest::new(DAY_MILLIS as i32))
    }

    /// Resumes a session, which must still exist.
    pub(crate) fn resume(
        ensemble: &TestEnsemble,
        user: &str,
        session_id: i64,
        password: Vec<u8>,
    ) -> Self {
        let request =
            ConnectRequest { session_id, password, ..ConnectRequest::new(DAY_MILLIS as i32) };
        Self::connect(ensemble, 0, user, &request)
    }

    fn connect(ensemble: &TestEnsemble, node: usize, user: &str, request: &ConnectRequest) -> Self {
        let config = client_config(&ensemble.certificate(user).expect("the nodes require TLS"));
        let mut addrs: Vec<_> =
            (0..ensemble.count()).map(|it| ensemble[it].addr(Port::ZooKeeperTls)).collect();
        addrs.rotate_left(node);
        let connection = handshake(&config, &mut addrs, request);
        Self { config, addrs, connection, logins: Vec::new(), watched: None }
    }

    /// The id and the password of the session.
    pub(crate) fn session(&self) -> (i64, Vec<u8>) {
        (self.connection.session.session_id, self.connection.session.password.clone())
    }

    /// Sends a request until it gets a reply.
    pub(crate) fn call(&mut self, request: &Request) -> Response {
        let mut response = None;
        wait_until("a node replies", || {
            response = self.connection.try_call(request);
            if response.is_none() {
                self.reconnect();
            }
            response.is_some()
        });
        response.expect("a reply")
    }

    fn reconnect(&mut self) {
        let last_zxid_seen = self.connection.last_zxid;
        let request = ConnectRequest::resume(&self.connection.session, last_zxid_seen);
        let events = std::mem::take(&mut self.connection.events);
        self.connection = handshake(&self.config, &mut self.addrs, &request);
        // A watch that has fired is gone.
        let exists = self.watched.iter().filter(|_| events.is_empty()).cloned().collect();
        self.connection.events = events;
        let watches =
            Request::SetWatches(SetWatches { last_zxid_seen, exists, ..SetWatches::default() });
        for request in self.logins.iter().chain([&watches]) {
            // If this connection is lost too, the next call notices it.
            let response = self.connection.try_call(request);
            assert_matches!(response, None | Some(Response::Empty));
        }
    }

    /// Authenticates with the scheme `digest`.
    pub(crate) fn log_in(&mut self, credentials: &str) {
        let login = Request::Auth { scheme: "digest".into(), credentials: credentials.into() };
        assert_eq!(self.call(&login), Response::Empty);
        self.logins.push(login);
    }

    pub(crate) fn create(&mut self, path: &str, flags: CreateFlags) {
        let response = self.call(&create_request(path, b"", flags));
        // A repeated request finds the node that the first one has created.
        assert_matches!(response, Response::Created(..) | Response::Error(NODE_EXISTS));
    }

    pub(crate) fn assert_owns(&mut self, path: &str) {
        match self.call(&Request::Exists { path: path.into(), watch: false }) {
            Response::Stat(stat) => assert_eq!(stat.ephemeral_owner, self.session().0, "{path}"),
            other => panic!("{path}: {other:?}"),
        }
    }

    pub(crate) fn watch_creation(&mut self, path: &str) {
        let response = self.call(&Request::Exists { path: path.into(), watch: true });
        assert_eq!(response, Response::Error(NO_NODE));
        self.watched = Some(path.to_owned());
    }

    /// Checks that the watch has fired exactly once, after its node was created.
    pub(crate) fn expect_creation(&mut self) {
        let path = self.watched.clone().expect("a watch");
        // The event precedes the first reply that shows the node.
        wait_until("the client sees the node", || {
            let response = self.call(&Request::Exists { path: path.clone(), watch: false });
            matches!(response, Response::Stat(_))
        });
        let events = std::mem::take(&mut self.connection.events);
        assert_eq!(events, [Event { kind: ZkEventKind::Created, path }]);
        self.watched = None;
    }
}

fn client_config(dir: &Path) -> Arc<ClientConfig> {
    let certificate = |name| CertificateDer::from_pem_file(dir.join(name)).expect("a certificate");
    let key = PrivateKeyDer::from_pem_file(dir.join("client.key")).expect("a key");
    let mut roots = RootCertStore::empty();
    roots.add(certificate("ca.crt")).expect("a CA");
    let builder = ClientConfig::builder_with_provider(provider());
    let builder = builder.with_safe_default_protocol_versions().expect("TLS versions");
    let builder = builder.with_root_certificates(roots);
    Arc::new(builder.with_client_auth_cert(vec![certificate("client.crt")], key).expect("its key"))
}

/// Tries the nodes in turn, until one accepts the request.
fn handshake(
    config: &Arc<ClientConfig>,
    addrs: &mut [String],
    request: &ConnectRequest,
) -> Connection {
    let attempt = |addr: &str| {
        let socket = TcpStream::connect(addr).ok()?;
        socket.set_read_timeout(Some(TEST_TIMEOUT)).expect("a timeout");
        let name = "localhost".try_into().expect("a host name");
        let tls = ClientConnection::new(Arc::clone(config), name).expect("a connection");
        ZkClient::handshake_over(StreamOwned::new(tls, socket), request)
    };
    let mut connection = None;
    wait_until("a node accepts the session", || {
        connection = attempt(&addrs[0]);
        if connection.is_none() {
            addrs.rotate_left(1);
        }
        connection.is_some()
    });
    let connection = connection.expect("a connection");
    let session_id = connection.session.session_id;
    assert!(
        session_id != 0 && [0, session_id].contains(&request.session_id),
        "the session has expired"
    );
    connection
}
