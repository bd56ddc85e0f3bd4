//! The protocol for clients: a connection carries one line of text in each direction.

use anyhow::{Context, Result, bail, ensure};
use std::net::SocketAddr;
use std::num::NonZeroU64;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::time::timeout;
use zabkeeper_core::types::Incarnation;

const MAX_CLIENTS: usize = 128;
const MAX_REQUEST_BYTES: u64 = 256;
const MAX_REPLY_BYTES: u64 = 64 << 10;
const TIMEOUT: Duration = Duration::from_secs(10);

pub enum Operation {
    Set { key: String, value: String },
    Get { key: String },
    Status,
    Join { incarnation: Incarnation, address: SocketAddr },
}

pub struct Call {
    pub operation: Operation,
    pub reply: oneshot::Sender<Result<String>>,
}

pub async fn serve(listener: TcpListener, calls: mpsc::Sender<Call>) {
    let permits = Arc::new(Semaphore::new(MAX_CLIENTS));
    while let Ok(permit) = Arc::clone(&permits).acquire_owned().await {
        let stream = crate::network::accept(&listener).await;
        let calls = calls.clone();
        tokio::spawn(async move {
            // A client that is gone or silent loses its connection, which concerns nobody else.
            let _ = timeout(TIMEOUT, answer(stream, calls)).await;
            drop(permit);
        });
    }
}

async fn answer(mut stream: TcpStream, calls: mpsc::Sender<Call>) -> Result<()> {
    let line = match execute(&mut stream, calls).await {
        Ok(reply) => format!("ok {reply}\n"),
        Err(error) => format!("error {error:#}\n"),
    };
    Ok(stream.write_all(line.as_bytes()).await?)
}

async fn execute(stream: &mut TcpStream, calls: mpsc::Sender<Call>) -> Result<String> {
    let operation = parse(&read_line(stream, MAX_REQUEST_BYTES).await?)?;
    let (reply, result) = oneshot::channel();
    calls.send(Call { operation, reply }).await.context("the node is stopping")?;
    result.await.context("the node is stopping, so the outcome is unknown")?
}

fn parse(line: &str) -> Result<Operation> {
    let words: Vec<&str> = line.split_whitespace().collect();
    match words[..] {
        ["set", key, value] => Ok(Operation::Set { key: key.into(), value: value.into() }),
        ["get", key] => Ok(Operation::Get { key: key.into() }),
        ["status"] => Ok(Operation::Status),
        ["join", number, address] => {
            let incarnation = Incarnation::new(number.parse::<NonZeroU64>()?.get());
            Ok(Operation::Join { incarnation, address: address.parse()? })
        }
        _ => bail!("expected `set KEY VALUE`, `get KEY` or `status`"),
    }
}

async fn read_line(stream: &mut TcpStream, max_bytes: u64) -> Result<String> {
    let mut line = String::new();
    BufReader::new(stream.take(max_bytes)).read_line(&mut line).await?;
    ensure!(line.ends_with('\n'), "expected a complete line of at most {max_bytes} bytes");
    Ok(line)
}

/// Sends a request to a node, and returns its reply.
pub async fn ask(address: SocketAddr, request: &str) -> Result<String> {
    let exchange = async {
        let mut stream = TcpStream::connect(address).await?;
        stream.write_all(format!("{request}\n").as_bytes()).await?;
        read_line(&mut stream, MAX_REPLY_BYTES).await
    };
    let line =
        timeout(TIMEOUT, exchange).await.context("no reply, so the outcome is unknown")??;
    match line.trim_end().split_once(' ') {
        Some(("ok", reply)) => Ok(reply.to_owned()),
        Some(("error", reason)) => bail!("{reason}"),
        _ => bail!("{address} is not a node's address for clients"),
    }
}
