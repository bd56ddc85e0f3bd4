//! Accepts connections, and cancels their work.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::task::spawn_local;
use tokio::time::sleep;

/// An error such as the lack of descriptors would repeat at once.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);

/// Serves each connection in a task of its own, or closes it if no slot is free.
pub(super) async fn accept<F: Future<Output = ()> + 'static>(
    listener: TcpListener,
    slots: Arc<Semaphore>,
    serve: impl Fn(TcpStream) -> F,
) {
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            sleep(ACCEPT_RETRY_DELAY).await;
            continue;
        };
        let Ok(slot) = Arc::clone(&slots).try_acquire_owned() else { continue };
        // A failure only costs time.
        let _ = stream.set_nodelay(true);
        let task = serve(stream);
        spawn_local(async move {
            task.await;
            drop(slot);
        });
    }
}

/// Runs `work` until `cancel` completes. If both are ready, `work` makes no further step.
pub(super) async fn run_until<T>(cancel: impl Future, work: impl Future<Output = T>) -> Option<T> {
    let (mut cancel, mut work) = (pin!(cancel), pin!(work));
    poll_fn(|cx| match cancel.as_mut().poll(cx) {
        Poll::Ready(_) => Poll::Ready(None),
        Poll::Pending => work.as_mut().poll(cx).map(Some),
    })
    .await
}
