//! A small HTTP/1.1 client that sends exactly what a test specifies.

use crate::cli_support::TEST_TIMEOUT;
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
}

impl Http {
    pub(crate) fn new(addr: &str) -> Self {
        Self { addr: addr.to_owned(), headers: Vec::new(), tls: None }.with("Host", addr)
    }

    /// A copy with this header, which replaces an earlier one of the same name.
    pub(crate) fn with(&self, name: &str, value: &str) -> Self {
        let mut copy = self.clone();
        copy.headers.retain(|(other, _)| other != name);
        copy.headers.push((name.to_owned(), value.to_owned()));
        copy
    }

    pub(crate) fn with_tls(&self, config: Arc<ClientConfig>) -> Self {
        Self { tls: Some(config), ..self.clone() }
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
        let reply = self.send(method, target, body).and_then(PendingReply::finish);
        reply.unwrap_or_else(|error| panic!("{method} {target}: {error}"))
    }

    /// Sends a request, without waiting for the response.
    pub(crate) fn send(&self, method: &str, target: &str, body: &[u8]) -> io::Result<PendingReply> {
        self.with("Content-Length", &body.len().to_string()).send_raw(method, target, body)
    }

    /// Like [`Self::send`], but adds no header that describes the body.
    pub(crate) fn send_raw(
        &self,
        method: &str,
        target: &str,
        body: &[u8],
    ) -> io::Result<PendingReply> {
        let mut head = format!("{method} {target} HTTP/1.1\r\n");
        for (name, value) in &self.headers {
            head += &format!("{name}: {value}\r\n");
        }
        let mut stream = self.connect()?;
        stream.write_all(&[head.as_bytes(), b"\r\n", body].concat())?;
        stream.flush()?;
        Ok(PendingReply { stream: BufReader::new(stream), is_head: method == "HEAD" })
    }

    fn connect(&self) -> io::Result<Box<dyn Stream>> {
        let socket = TcpStream::connect(&self.addr)?;
        socket.set_read_timeout(Some(TEST_TIMEOUT))?;
        socket.set_nodelay(true)?;
        let Some(config) = self.tls.clone() else { return Ok(Box::new(socket)) };
        let tls = ClientConnection::new(config, "127.0.0.1".try_into().unwrap()).unwrap();
        Ok(Box::new(StreamOwned::new(tls, socket)))
    }
}

/// A connection whose request was sent.
pub(crate) struct PendingReply {
    stream: BufReader<Box<dyn Stream>>,
    is_head: bool,
}

impl PendingReply {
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

    /// Reads a response that declares its length.
    pub(crate) fn finish(mut self) -> io::Result<HttpReply> {
        self.read_reply()
    }

    /// Like [`Self::finish`], but keeps the connection open.
    pub(crate) fn read_reply(&mut self) -> io::Result<HttpReply> {
        let mut reply = self.read_head()?;
        if !self.is_head && reply.status != 304 {
            reply.body = vec![0; reply.header("content-length").unwrap().parse().unwrap()];
            self.stream.read_exact(&mut reply.body)?;
        }
        Ok(reply)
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
