//! An authenticated session with one of the servers of a connect string.

use super::args::{Login, SessionOptions};
use super::connection::Connection;
use super::error::RemoteError;
use super::node::{NodeRead, node_requests};
use crate::exit::{Failure, NOT_EXECUTED};
use crate::output::excerpt;
use std::io;
use std::net::ToSocketAddrs;
use zabkeeper_zookeeper::client::{Request, Response, SaslProof};

/// Stays with its server. After a reconnect, a walk could not tell what has changed meanwhile.
pub(crate) struct Session {
    address: String,
    connection: Connection,
}

impl Session {
    /// Uses the first of `hosts` that opens a session.
    pub(crate) fn open(hosts: &[String], options: &SessionOptions) -> Result<Self, Failure> {
        let mut reasons = Vec::new();
        let mut exit_code = NOT_EXECUTED;
        for address in hosts {
            match connect(address, options) {
                Ok(mut connection) => {
                    authenticate(&mut connection, options).map_err(|it| it.to_failure(address))?;
                    return Ok(Self { address: address.clone(), connection });
                }
                Err(error) => {
                    exit_code = exit_code.max(error.exit_code());
                    reasons.push(format!("{address}: {error}"));
                }
            }
        }
        Err(Failure::new(exit_code, format_args!("cannot connect to {}", reasons.join(". "))))
    }

    /// The highest zxid in any reply.
    pub(crate) const fn last_zxid(&self) -> i64 {
        self.connection.last_zxid()
    }

    /// Sends a request, and waits for its reply.
    pub(crate) fn call(&mut self, request: &Request) -> Result<Response, Failure> {
        self.connection.call(request).map_err(|error| error.to_failure(&self.address))
    }

    /// Waits until the server has caught up with its leader, and returns its zxid.
    pub(crate) fn sync(&mut self) -> Result<i64, Failure> {
        let error = match self.connection.call(&Request::Sync { path: "/".into() }) {
            Ok(Response::Error(code)) => RemoteError::SyncRefused(code),
            Ok(_) => return Ok(self.last_zxid()),
            Err(error) => error,
        };
        Err(error.to_failure(&self.address))
    }

    pub(super) fn request_node(&mut self, path: &str) {
        for request in node_requests(path) {
            self.connection.queue(&request);
        }
    }

    pub(super) fn flush(&mut self) -> Result<(), Failure> {
        self.connection.flush().map_err(|error| error.to_failure(&self.address))
    }

    /// `path` must be the oldest one that was requested and not yet received.
    pub(super) fn receive_node(&mut self, path: &str) -> Result<NodeRead, Failure> {
        let mut receive = || {
            self.connection.receive().map_err(|error| {
                error.to_failure(&format!("cannot read {} from {}", excerpt(path), self.address))
            })
        };
        Ok(NodeRead::from_replies(path, [receive()?, receive()?, receive()?]))
    }
}

fn connect(address: &str, options: &SessionOptions) -> Result<Connection, RemoteError> {
    let mut last_error = RemoteError::Io(io::Error::other("the name has no address"));
    for socket_addr in address.to_socket_addrs()? {
        match Connection::open(address, socket_addr, options.tls.as_ref(), options.timeout) {
            Ok(connection) => return Ok(connection),
            // That another address of the name is closed says less than an earlier answer.
            Err(RemoteError::Io(_)) if !matches!(last_error, RemoteError::Io(_)) => {}
            Err(error) => last_error = error,
        }
    }
    Err(last_error)
}

/// SASL comes first, because a server that requires it accepts nothing else before.
fn authenticate(connection: &mut Connection, options: &SessionOptions) -> Result<(), RemoteError> {
    if let Some(login) = &options.sasl {
        authenticate_with_sasl(connection, login)?;
    }
    if let Some(Login { user, password }) = &options.digest {
        let credentials = format!("{user}:{password}").into_bytes();
        let request = Request::Auth { scheme: "digest".into(), credentials };
        if let Response::Error(code) = connection.call(&request)? {
            return Err(RemoteError::Authentication(format!(
                "it refused the scheme digest with error {code}; use --sasl-file or --tls-cert"
            )));
        }
    }
    Ok(())
}

fn authenticate_with_sasl(connection: &mut Connection, login: &Login) -> Result<(), RemoteError> {
    let challenge = exchange_sasl_tokens(connection, &[])?;
    let proof = SaslProof::new(&challenge, &login.user, &login.password, rand::random())?;
    let server_proof = exchange_sasl_tokens(connection, proof.token())?;
    Ok(proof.verify_server(&server_proof)?)
}

fn exchange_sasl_tokens(connection: &mut Connection, token: &[u8]) -> Result<Vec<u8>, RemoteError> {
    let text = match connection.call(&Request::Sasl { token: token.to_vec() }) {
        Ok(Response::Token(Some(token))) => return Ok(token),
        Ok(Response::Token(None)) => "it does not offer SASL; give it no SASL credentials",
        // ZooKeeper may close the connection before its refusal has left.
        Ok(_) | Err(RemoteError::Closed) => {
            "it refused the SASL credentials; check the user and the password, and that the \
             server uses DIGEST-MD5"
        }
        Err(error) => return Err(error),
    };
    Err(RemoteError::Authentication(text.to_owned()))
}
