//! Runs the tasks of one node on tokio.

use super::machine::Queue;
use super::{connection, timer};
use std::io;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::runtime::Builder;
use tokio::time::sleep;
use zabkeeper_runtime_mio::embedded::{ExitReason, NodeHandle};

const ACCEPT_RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Serves clients until the node ends. All tasks end with the runtime.
pub(super) fn run(
    node: NodeHandle<Queue>,
    listener: std::net::TcpListener,
) -> io::Result<ExitReason> {
    listener.set_nonblocking(true)?;
    let runtime = Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        tokio::spawn(accept_clients(node.clone(), TcpListener::from_std(listener)?));
        tokio::spawn(timer::expire_leases(node.clone()));
        Ok(node.stopped().await)
    })
}

async fn accept_clients(node: NodeHandle<Queue>, listener: TcpListener) {
    loop {
        match listener.accept().await {
            Ok((stream, from)) => {
                let node = node.clone();
                tokio::spawn(async move {
                    if let Err(error) = connection::serve(node, stream).await {
                        log::info!("the connection from {from} has ended: {error}");
                    }
                });
            }
            Err(error) => {
                log::warn!("cannot accept a client: {error}");
                sleep(ACCEPT_RETRY_PAUSE).await;
            }
        }
    }
}
