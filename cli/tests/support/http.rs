//! A small HTTP/1.1 client that sends exactly what a test specifies.

use crate::cli_support::TEST_TIMEOUT;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, StreamOwned};
use serde_json::Value;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::sync::Arc;

pub(crate) trait Stream: Read + Write + Send {}
impl<T: Read + Write + Send> Stream for T {}

/// The address of an admin port, and the headers and credentials for it. Each request opens a
/// connection of its own.
#[derive(Clone)]
pub(crate) struct Http {
    addr: String,
    headers: Vec<(String, String)>,
    tls: Option<Arc<ClientConfig>>,
    server_name: Option<ServerName<'static>>,
}

impl Http {
    pub(crate) fn new(addr: &str) -> Self {
        Self { addr: addr.to_owned(), headers: Vec::new(), tls: None, server_name: None }
            .with("Host", addr)
    }

    /// A copy with this header, which replaces an earlier one of the same name.
    pub(crate) fn with(&self, name: &str, value: &str) -> Self {
        let mut copy = self.clone();
        copy.headers.retain(|(other, _)| other != name);
        copy.headers.push((name.to_owned(), value.to_owned()));
        copy
    }

    pub(crate) fn with_token(&self, token: &str) -> Self {
        self.with("Authorization", &format!("Bearer {}", token.trim()))
    }

    pub(crate) fn with_tls(&self, config: Arc<ClientConfig>) -> Self {
        Self { tls: Some(config), ..self.clone() }
    }

    /// Expects the name that all nodes have in their certificates, instead of the IP address.
    pub(crate) fn with_node_name(&self) -> Self {
        Self { server_name: "node.main.zabkeeper.internal".try_into().ok(), ..self.clone() }
    }

    pub(crate) fn get(&self, target: &str) -> HttpReply {
        self.request("GET", target, b"")
    }

    pub(crate) fn put(&self, target: &str, body: impl AsRef<[u8]>) -> HttpReply {
        self.request("PUT", target, body.as_ref())
    }

    pub(crate) fn delete(&self, target: &str) -> HttpReply {
        self.request("DELETE", target, b"")
    }

    pub(crate) fn txn(&self, steps: &Value) -> HttpReply {
        self.request("POST", "/v1/txn", steps.to_string().as_bytes())
    }

    pub(crate) fn request(&self, method: &str, target: &str, body: &[u8]) -> HttpReply {
        let reply = self.send(method, target, body).and_then(Connection::finish);
        reply.unwrap_or_else(|error| panic!("{method} {target}: {error}"))
    }

    /// Sends a request, without waiting for the response.
    pub(crate) fn send(&self, method: &str, target: &str, body: &[u8]) -> io::Result<Connection> {
        self.with("Content-Length", &body.len().to_string()).send_raw(method, target, body)
    }

    /// Like [`Self::send`], but adds no header that describes the body.
    pub(crate) fn send_raw(
        &self,
        method: &str,
        target: &str,
        body: &[u8],
    ) -> io::Result<Connection> {
        let mut connection = self.connect()?;
        connection.send_request(method, target, body)?;
        Ok(connection)
    }

    /// Sends any text, which need not be a complete or valid request.
    pub(crate) fn send_text(&self, text: &str) -> Connection {
        let mut connection = self.connect().expect("a connection");
        connection.send_more(text.as_bytes()).expect("the text is sent");
        connection
    }

    /// Opens a connection for several requests.
    pub(crate) fn connect(&self) -> io::Result<Connection> {
        let socket = TcpStream::connect(&self.addr)?;
        socket.set_read_timeout(Some(TEST_TIMEOUT))?;
        socket.set_nodelay(true)?;
        let stream: Box<dyn Stream> = match self.tls.clone() {
            Some(config) => {
                let name = self.server_name.clone().unwrap_or(socket.peer_addr()?.ip().into());
                let tls = ClientConnection::new(config, name).unwrap();
                Box::new(StreamOwned::new(tls, socket))
            }
            None => Box::new(socket),
        };
        let headers = self.headers.iter().map(|(name, value)| format!("{name}: {value}\r\n"));
        Ok(Connection {
            stream: BufReader::new(stream),
            headers: headers.collect(),
            is_head: false,
        })
    }
}

/// Returns the status and the body of a response. The host name is unknown to the node, as that of
/// a probe may be.
pub(crate) fn http_get(addr: &str, target: &str) -> (u16, String) {
    let http = Http::new(addr).with("Host", "node").with("Connection", "close");
    http.connect().expect("a connection").get(target)
}

pub(crate) struct Connection {
    stream: BufReader<Box<dyn Stream>>,
    headers: String,
    is_head: bool,
}

impl Connection {
    /// For a test that needs the socket itself.
    pub(crate) fn over(socket: TcpStream) -> Self {
        Self { stream: BufReader::new(Box::new(socket)), headers: String::new(), is_head: false }
    }

    /// Returns the status and the body of the response.
    pub(crate) fn get(&mut self, target: &str) -> (u16, String) {
        let reply = self.request("GET", target).unwrap_or_else(|error| panic!("{target}: {error}"));
        (reply.status, reply.text())
    }

    pub(crate) fn request(&mut self, method: &str, target: &str) -> io::Result<HttpReply> {
        self.send_request(method, target, b"")?;
        self.read_reply()
    }

    fn send_request(&mut self, method: &str, target: &str, body: &[u8]) -> io::Result<()> {
        self.is_head = method == "HEAD";
        let head = format!("{method} {target} HTTP/1.1\r\n{}\r\n", self.headers);
        self.send_more(&[head.as_bytes(), body].concat())?;
        self.stream.get_mut().flush()
    }

    pub(crate) fn send_more(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.stream.get_mut().write_all(bytes)
    }

    /// Reads the status and the headers, but not the body.
    pub(crate) fn read_head(&mut self) -> io::Result<HttpReply> {
        let status = self.read_line()?.split(' ').nth(1).unwrap().parse().unwrap();
        let mut headers = Vec::new();
        while let Some((name, value)) = self.read_line()?.split_once(": ") {
            headers.push((name.to_ascii_lowercase(), value.to_owned()));
        }
        Ok(HttpReply { status, headers, body: Vec::new() })
    }

    /// Reads a response that declares its length, or consists of chunks.
    pub(crate) fn finish(mut self) -> io::Result<HttpReply> {
        self.read_reply()
    }

    /// Like [`Self::finish`], but keeps the connection open.
    pub(crate) fn read_reply(&mut self) -> io::Result<HttpReply> {
        let mut reply = self.read_head()?;
        if reply.header("transfer-encoding") == Some("chunked") {
            reply.body = self.read_chunks()?;
        } else if !self.is_head && reply.status != 304 {
            reply.body =
                self.read_bytes(reply.header("content-length").unwrap().parse().unwrap())?;
        }
        Ok(reply)
    }

    /// Fails unless the body ends with its last chunk.
    pub(crate) fn read_chunks(&mut self) -> io::Result<Vec<u8>> {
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

    pub(crate) fn read_line(&mut self) -> io::Result<String> {
        let mut line = String::new();
        match self.stream.read_line(&mut line)? {
            0 => Err(io::ErrorKind::UnexpectedEof.into()),
            _ => Ok(line.trim_end().to_owned()),
        }
    }
}

pub(crate) struct HttpReply {
    pub(crate) status: u16,
    headers: Vec<(String, String)>,
    pub(crate) body: Vec<u8>,
}

impl HttpReply {
    /// `name` must be in lower case.
    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(other, _)| other == name).map(|(_, value)| value.as_str())
    }

    pub(crate) fn etag(&self) -> &str {
        self.header("etag").expect("an ETag")
    }

    pub(crate) fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    #[track_caller]
    pub(crate) fn json(&self) -> Value {
        assert_eq!(self.header("content-type"), Some("application/json"));
        serde_json::from_slice(&self.body).expect("JSON")
    }

    #[track_caller]
    pub(crate) fn expect(self, status: u16) -> Self {
        assert_eq!(self.status, status, "{:.500}", self.text());
        self
    }

    /// Checks the status and the code of an error, and returns its message.
    #[track_caller]
    pub(crate) fn expect_error(self, status: u16, code: &str) -> String {
        let error = self.expect(status).json();
        assert_eq!(error["code"], code, "{error}");
        error["error"].as_str().expect("a message").to_owned()
    }
}
