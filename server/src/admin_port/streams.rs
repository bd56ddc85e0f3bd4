//! Passes the text of an event stream to its client, and limits the number and the memory of all
//! streams. They share no memory with other requests, so stalled streams delay only other streams.

use super::budget::MemoryPool;
use super::response::{HttpError, StreamSlot};
use hyper::StatusCode;
use hyper::body::{Body, Bytes, Frame};
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};
use tokio::sync::{Semaphore, mpsc};
use tokio::task::JoinHandle;
use tokio::time::timeout;

const MAX_STREAMS: usize = 256;
/// Small, because the JSON of a reply can have six times its size.
const MAX_REPLY_BYTES: u32 = 4 << 20;
/// Memory for the texts of all streams that are longer than one chunk.
const MAX_BUFFERED_BYTES: u32 = 32 << 20;
/// hyper gets copies of this size, so a stream that ends frees its text at once.
const CHUNK_BYTES: usize = 16 << 10;
/// Time for which a stream may keep memory that other streams are waiting for.
const MAX_CONTENDED_BUFFER_AGE: Duration = Duration::from_secs(2);
const CONTENTION_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// The resources that all streams of a port share.
#[derive(Clone, Debug)]
pub(super) struct StreamLimits {
    /// The node's replies, until there is memory for their text.
    pub(super) replies: MemoryPool,
    slots: Arc<Semaphore>,
    buffer_bytes: Arc<Semaphore>,
}

impl Default for StreamLimits {
    fn default() -> Self {
        Self {
            replies: MemoryPool::new(MAX_REPLY_BYTES),
            slots: Arc::new(Semaphore::new(MAX_STREAMS)),
            buffer_bytes: Arc::new(Semaphore::new(MAX_BUFFERED_BYTES as usize)),
        }
    }
}

impl StreamLimits {
    pub(super) fn acquire_slot(&self) -> Result<StreamSlot, HttpError> {
        let permit = Arc::clone(&self.slots).try_acquire_owned();
        permit.map(StreamSlot::new).map_err(|_| {
            let text = format!(
                "this node already serves {MAX_STREAMS} event streams; use another node, or watch \
                 a common parent of several keys with one stream"
            );
            HttpError::new(StatusCode::SERVICE_UNAVAILABLE, text).with_code("too_many_streams")
        })
    }

    /// Starts the task that produces the text of a response. The task ends with the body.
    pub(super) fn spawn<F>(&self, produce: impl FnOnce(StreamOutput) -> F) -> StreamBody
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let (sender, chunks) = mpsc::channel(1);
        let output = StreamOutput { sender, buffer_bytes: Arc::clone(&self.buffer_bytes) };
        StreamBody { chunks, producer: tokio::spawn(produce(output)) }
    }
}

/// The client has left, or reads too slowly. The last text may have been sent in part, so nothing
/// more may be sent. Clients discard an incomplete event.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct OutputClosed;

#[derive(Debug)]
pub(super) struct StreamOutput {
    sender: mpsc::Sender<Bytes>,
    buffer_bytes: Arc<Semaphore>,
}

impl StreamOutput {
    /// Waits for memory, calls `on_reserved`, and then waits until the client accepts the text.
    pub(super) async fn send(
        &self,
        mut text: String,
        on_reserved: impl FnOnce(),
    ) -> Result<(), OutputClosed> {
        text.shrink_to_fit();
        let reserved_bytes = match text.len() {
            0..=CHUNK_BYTES => 0,
            bytes => u32::try_from(bytes).unwrap_or(u32::MAX).min(MAX_BUFFERED_BYTES),
        };
        let _reservation =
            self.buffer_bytes.acquire_many(reserved_bytes).await.map_err(|_| OutputClosed)?;
        on_reserved();
        // Each wait counts for at most its limit, because more is a delay of the node.
        let mut waited = Duration::ZERO;
        for chunk in text.as_bytes().chunks(CHUNK_BYTES) {
            let slot = loop {
                // The semaphore gives all free permits to the first waiter.
                let is_contended = reserved_bytes > 0 && self.buffer_bytes.available_permits() == 0;
                if is_contended && waited > MAX_CONTENDED_BUFFER_AGE {
                    return Err(OutputClosed);
                }
                let started_at = Instant::now();
                if let Ok(slot) = timeout(CONTENTION_CHECK_INTERVAL, self.sender.reserve()).await {
                    waited += started_at.elapsed().min(CONTENTION_CHECK_INTERVAL);
                    break slot.map_err(|_| OutputClosed)?;
                }
                waited += CONTENTION_CHECK_INTERVAL;
            };
            slot.send(Bytes::copy_from_slice(chunk));
        }
        Ok(())
    }
}

#[derive(Debug)]
pub(super) struct StreamBody {
    chunks: mpsc::Receiver<Bytes>,
    producer: JoinHandle<()>,
}

impl Body for StreamBody {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        self.chunks.poll_recv(cx).map(|chunk| chunk.map(|chunk| Ok(Frame::data(chunk))))
    }
}

impl Drop for StreamBody {
    fn drop(&mut self) {
        self.producer.abort();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use http_body_util::BodyExt;
    use tokio::runtime;
    use tokio::sync::oneshot;

    const LARGE_TEXT_BYTES: usize = MAX_BUFFERED_BYTES as usize * 2 / 3;

    async fn start_large_text(limits: &StreamLimits) -> StreamBody {
        let (reserved_sender, reserved) = oneshot::channel();
        let body = limits.spawn(|output| async move {
            let on_reserved = || reserved_sender.send(()).unwrap();
            let _ = output.send("x".repeat(LARGE_TEXT_BYTES), on_reserved).await;
        });
        timeout(Duration::from_secs(60), reserved).await.unwrap().unwrap();
        body
    }

    #[test]
    fn stalled_reader_loses_memory_that_another_stream_needs() {
        let runtime = runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let limits = StreamLimits::default();
            let stalled = start_large_text(&limits).await;
            let reading = start_large_text(&limits).await;
            assert_eq!(reading.collect().await.unwrap().to_bytes().len(), LARGE_TEXT_BYTES);
            assert_eq!(stalled.collect().await.unwrap().to_bytes().len(), CHUNK_BYTES);
            assert_eq!(limits.buffer_bytes.available_permits(), MAX_BUFFERED_BYTES as usize);
        });
    }
}
