//! Time limits for clients, which do not count the time for which this thread could not run.

use hyper::rt;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};
use tokio::time::{self, Sleep};

/// A delay of any length uses up at most this much of a limit.
const SLICE: Duration = Duration::from_millis(500);

/// Sleeps in slices, and counts each with its planned length.
#[derive(Debug)]
pub(super) struct ClientSleep {
    slice: Pin<Box<Sleep>>,
    remaining: Duration,
}

impl ClientSleep {
    pub(super) fn new(duration: Duration) -> Self {
        let slice = duration.min(SLICE);
        Self { slice: Box::pin(time::sleep(slice)), remaining: duration - slice }
    }
}

impl Future for ClientSleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        loop {
            ready!(self.slice.as_mut().poll(cx));
            if self.remaining.is_zero() {
                return Poll::Ready(());
            }
            let slice = self.remaining.min(SLICE);
            self.remaining -= slice;
            self.slice.as_mut().reset(time::Instant::now() + slice);
        }
    }
}

impl rt::Sleep for ClientSleep {}

/// For hyper's limit on the head of a request.
pub(super) struct ClientTimer;

impl rt::Timer for ClientTimer {
    fn sleep(&self, duration: Duration) -> Pin<Box<dyn rt::Sleep>> {
        Box::pin(ClientSleep::new(duration))
    }

    fn sleep_until(&self, deadline: Instant) -> Pin<Box<dyn rt::Sleep>> {
        self.sleep(deadline.saturating_duration_since(Instant::now()))
    }
}

/// `None` if the client has not made `work` complete within `limit`.
pub(super) async fn wait_for_client<T>(
    limit: Duration,
    work: impl Future<Output = T>,
) -> Option<T> {
    let (mut work, mut timer) = (pin!(work), pin!(ClientSleep::new(limit)));
    poll_fn(|cx| match work.as_mut().poll(cx) {
        Poll::Ready(result) => Poll::Ready(Some(result)),
        Poll::Pending => timer.as_mut().poll(cx).map(|()| None),
    })
    .await
}
