//! A reverse proxy that serves an admin port under a path prefix, and nothing outside of it.

use std::io::{self, BufRead, BufReader, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

const PREFIX: &str = "/tools/zabkeeper";

pub(super) struct PrefixProxy {
    pub(super) url: String,
    should_lose_reply: Arc<AtomicBool>,
}

impl PrefixProxy {
    pub(super) fn start(admin_addr: &str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}{PREFIX}/", listener.local_addr().unwrap());
        let should_lose_reply = Arc::<AtomicBool>::default();
        let shared = Arc::new((admin_addr.to_owned(), Arc::clone(&should_lose_reply)));
        thread::spawn(move || {
            for client in listener.incoming().map_while(Result::ok) {
                let shared = Arc::clone(&shared);
                thread::spawn(move || forward(&client, &shared.0, &shared.1));
            }
        });
        Self { url, should_lose_reply }
    }

    /// The next `PUT` reaches the node, but its client gets the proxy's own error.
    pub(super) fn lose_next_write_reply(&self) {
        self.should_lose_reply.store(true, Ordering::Relaxed);
    }
}

/// Forwards one request, and closes the connection.
fn forward(mut client: &TcpStream, addr: &str, should_lose_reply: &AtomicBool) -> io::Result<()> {
    let mut request = BufReader::new(client.try_clone()?);
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        if request.read_line(&mut head)? == 0 {
            return Ok(());
        }
    }
    let (method, rest) = head.split_once(' ').unwrap();
    let Some(rest) = rest.strip_prefix(PREFIX) else {
        return client.write_all(b"HTTP/1.1 404 Not Found\r\n\r\n");
    };
    let mut node = TcpStream::connect(addr)?;
    let rest = rest.replace("Connection: keep-alive", "Connection: close");
    node.write_all(format!("{method} {rest}").as_bytes())?;
    let mut upstream = node.try_clone()?;
    thread::spawn(move || {
        let _ = io::copy(&mut request, &mut upstream);
        upstream.shutdown(Shutdown::Both)
    });
    if method == "PUT" && should_lose_reply.swap(false, Ordering::Relaxed) {
        io::copy(&mut node, &mut io::sink())?;
        client.write_all(b"HTTP/1.1 502 Bad Gateway\r\n\r\n<h1>Bad Gateway</h1>")?;
    } else {
        io::copy(&mut node, &mut client)?;
    }
    client.shutdown(Shutdown::Both)
}
