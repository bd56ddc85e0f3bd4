//! A node with a certificate and an admin port, and an HTTPS client that is independent of the
//! product's.

use crate::admin_port::http_get;
use crate::backup::write_node_config;
use crate::cli_support::{
    RunOutput, TEST_TIMEOUT, TestProcess, free_port, run, wait_until, zabkeeper_command,
};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use serde_json::{Value, json};
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use tempfile::TempDir;
use zabkeeper_client::parts::tls::provider;
use zabkeeper_runtime_mio::certs::{Authority, Validity};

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
        let node = authority.issue_node(&["127.0.0.1"], Validity::node()).unwrap();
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

    /// The settings of a single node with these certificates.
    pub(crate) fn settings(&self, mode: &str) -> Value {
        let [ca, cert, key] =
            ["node/ca.crt", "node/node.crt", "node/node.key"].map(|it| self.path(it));
        json!({"Peer": [], "Tls": {"Ca": ca, "Cert": cert, "Key": key, "Mode": mode, "ReloadMs": 20}})
    }

    /// Connects to a node, with the certificate of `user` if there is one.
    pub(crate) fn connect(&self, node: &AdminNode, user: Option<&str>) -> HttpsClient {
        self.connect_to(&node.admin_addr, user)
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

    pub(crate) fn connect_to(&self, admin_addr: &str, user: Option<&str>) -> HttpsClient {
        let tls = ClientConnection::new(self.client_config(user), "127.0.0.1".try_into().unwrap())
            .unwrap();
        let socket = TcpStream::connect(admin_addr).unwrap();
        socket.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
        socket.set_nodelay(true).unwrap();
        let stream = BufReader::new(StreamOwned::new(tls, socket));
        HttpsClient { stream, headers: format!("Host: {admin_addr}\r\n") }
    }
}

/// A node with an admin port, whose log goes to a file.
pub(crate) struct AdminNode {
    pub(crate) config: String,
    pub(crate) endpoint: String,
    pub(crate) admin_addr: String,
    log_file: PathBuf,
    process: Option<TestProcess>,
}

impl AdminNode {
    pub(crate) fn configure(dir: impl AsRef<Path>, mut settings: Value) -> Self {
        let admin_addr = format!("127.0.0.1:{}", free_port());
        settings["AdminAddr"] = admin_addr.clone().into();
        let (config, endpoint) = write_node_config(dir.as_ref(), settings);
        Self { config, endpoint, admin_addr, log_file: dir.as_ref().join("log"), process: None }
    }

    /// Starts the process, without waiting for it.
    pub(crate) fn spawn(mut self) -> Self {
        let mut command = zabkeeper_command(&["server", "--config", &self.config]);
        command.env("RUST_LOG", "info").stderr(Stdio::from(File::create(&self.log_file).unwrap()));
        self.process = Some(TestProcess::start(&mut command));
        self
    }

    pub(crate) fn wait_until_ready(&self) {
        self.process.as_ref().unwrap().wait_for_line(|line| line.starts_with("ready "));
        wait_until("the node is ready", || http_get(&self.admin_addr, "/readyz").0 == 200);
    }

    pub(crate) fn start(self) -> Self {
        let node = self.spawn();
        node.wait_until_ready();
        node
    }

    pub(crate) fn stop(&mut self) {
        let mut process = self.process.take().unwrap();
        process.signal("TERM");
        assert_eq!(process.wait_for_exit(), Some(0));
    }

    /// Runs a client command with the credentials in the directory `tls`.
    pub(crate) fn run(&self, tls: &str, args: &[&str]) -> RunOutput {
        run(&[args, &["--tls", tls, "--endpoints", &self.endpoint]].concat())
    }

    /// Like [`Self::run`], for a command that must succeed. Returns its output.
    pub(crate) fn execute(&self, tls: &str, args: &[&str]) -> String {
        let output = self.run(tls, args);
        assert_eq!(output.exit_code, 0, "{args:?}: {output:#?}");
        output.stdout
    }

    pub(crate) fn log(&self) -> String {
        fs::read_to_string(&self.log_file).unwrap_or_default()
    }

    pub(crate) fn wait_for_log(&self, text: &str) {
        wait_until(&format!("the log says {text:?}"), || self.log().contains(text));
    }
}

impl Drop for AdminNode {
    fn drop(&mut self) {
        eprintln!("{}", self.log());
    }
}

/// The metrics of a node with a certificate, because some exist only then.
pub(crate) fn all_metrics() -> String {
    let certs = Certificates::new();
    let node = AdminNode::configure(certs.path("n1"), certs.settings("allow")).start();
    http_get(&node.admin_addr, "/metrics").1
}

/// One connection, which is kept alive.
pub(crate) struct HttpsClient {
    stream: BufReader<StreamOwned<ClientConnection, TcpStream>>,
    pub(crate) headers: String,
}

impl HttpsClient {
    pub(crate) fn with_header(mut self, header: &str) -> Self {
        self.headers += &format!("{header}\r\n");
        self
    }

    pub(crate) fn with_token(self, token: &str) -> Self {
        self.with_header(&format!("Authorization: Bearer {}", token.trim()))
    }

    pub(crate) fn get(&mut self, path: &str) -> (u16, String) {
        self.request("GET", path).unwrap()
    }

    /// The status codes of a read, a diagnosis, a change and a backup. The change names a task that
    /// does not exist, so 404 means that it was allowed.
    pub(crate) fn status_codes(&mut self) -> [u16; 4] {
        let requests = [
            ("GET", "/metrics"),
            ("GET", "/v1/safe-to-stop?nodes=n1"),
            ("DELETE", "/v1/tasks/1"),
            ("GET", "/v1/backup"),
        ];
        requests.map(|(method, path)| self.request(method, path).unwrap().0)
    }

    pub(crate) fn request(&mut self, method: &str, path: &str) -> io::Result<(u16, String)> {
        let head = format!("{method} {path} HTTP/1.1\r\n{}\r\n", self.headers);
        self.stream.get_mut().write_all(head.as_bytes())?;
        let status = self.read_line()?.split(' ').nth(1).unwrap().parse().unwrap();
        let mut length = None;
        loop {
            let line = self.read_line()?;
            if let Some(value) = line.strip_prefix("content-length: ") {
                length = Some(value.parse().unwrap());
            } else if line.is_empty() {
                break;
            }
        }
        let body = match length {
            Some(length) => self.read_bytes(length)?,
            None => self.read_chunks()?,
        };
        Ok((status, String::from_utf8_lossy(&body).into_owned()))
    }

    fn read_chunks(&mut self) -> io::Result<Vec<u8>> {
        let mut body = Vec::new();
        loop {
            let length = usize::from_str_radix(&self.read_line()?, 16).unwrap();
            body.extend(self.read_bytes(length)?);
            self.read_line()?;
            if length == 0 {
                return Ok(body);
            }
        }
    }

    fn read_bytes(&mut self, count: usize) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; count];
        self.stream.read_exact(&mut bytes).map(|()| bytes)
    }

    fn read_line(&mut self) -> io::Result<String> {
        let mut line = String::new();
        match self.stream.read_line(&mut line)? {
            0 => Err(io::ErrorKind::UnexpectedEof.into()),
            _ => Ok(line.trim_end().to_owned()),
        }
    }
}
