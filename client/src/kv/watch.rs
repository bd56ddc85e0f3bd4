//! Reports changes of keys.

use super::entry::Entry;
use super::error::Error;
use crate::async_client::{AsyncWatchStream, ErrorPolicy};
use crate::member_cache::MemberCache;
use crate::options::Options;
use crate::timer::poll_within;
use crate::watch_stream::{Canceller, WatchStream};
use futures_core::Stream;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};
use zabkeeper_core::types::{ClusterId, Revision};
use zabkeeper_tree::api;
use zabkeeper_tree::api::{Path, WatchScope};
use zabkeeper_tree::client::{Position, WatchEvent};

/// An event of a [`Watch`].
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Event {
    /// The current value of a key, or the new value of a key that was created or set.
    Set(Entry),
    /// The key was deleted.
    Deleted(String),
    /// The current values of all keys were reported. All later events are changes.
    Complete,
    /// The watch has missed changes, for example because it was not connected for a long time, or
    /// because a very large part of the tree was deleted at once. Discard all earlier events: the
    /// current values follow, and then [`Event::Complete`].
    Restarted,
}

/// Reports the current value of each watched key, and then each change in order. If a key changes
/// before [`Event::Complete`], its new value may be reported twice. Keys that the client may not
/// read are left out.
///
/// If the connection is lost, the watch continues at another node.
///
/// This example keeps a copy of all keys below `app`:
///
/// ```no_run
/// use std::collections::BTreeMap;
/// use zabkeeper_client::kv::{Client, Event};
///
/// let client = Client::connect("127.0.0.1:4213")?;
/// let mut copy = BTreeMap::new();
/// for event in client.watch("app")? {
///     match event? {
///         Event::Set(entry) => drop(copy.insert(entry.key().to_owned(), entry)),
///         Event::Deleted(key) => drop(copy.remove(&key)),
///         Event::Restarted => copy.clear(),
///         _ => {}
///     }
/// }
/// # Ok::<(), zabkeeper_client::kv::Error>(())
/// ```
#[derive(Debug)]
pub struct Watch {
    stream: WatchStream,
    decoder: EventDecoder,
}

impl Watch {
    pub(super) fn start(options: Options, path: Path, cache: &MemberCache) -> Result<Self, Error> {
        Ok(Self { stream: open_stream(options, path, cache)?, decoder: EventDecoder::default() })
    }

    /// Waits up to `timeout` for the next event. Returns `None` if there is none in this time, or
    /// if the watch was [cancelled](Watch::is_cancelled).
    pub fn next_within(&mut self, timeout: Duration) -> Result<Option<Event>, Error> {
        let deadline = Instant::now().checked_add(timeout);
        loop {
            if let Some(event) = self.decoder.events.pop_front() {
                return Ok(Some(event));
            }
            let remaining =
                deadline.map_or(Duration::MAX, |at| at.saturating_duration_since(Instant::now()));
            match self.stream.next_within(remaining)? {
                Some(event) => self.decoder.push(event),
                None => return Ok(None),
            }
        }
    }

    /// The reason why the watch cannot report anything: no node can be reached, or no node accepts
    /// the watch. The watch keeps trying. `None` if the watch works.
    pub fn failure(&self) -> Option<Error> {
        self.stream.failure().map(Error::from)
    }

    /// The first 100 keys that the current values have omitted, with the keys below them, because
    /// an ACL forbids the client to read them. Call this after [`Event::Complete`].
    pub fn protected_keys(&self) -> Vec<String> {
        self.stream.protected_keys().iter().map(|key| key.as_str().to_owned()).collect()
    }

    /// Returns a handle with which another thread can end this watch.
    pub fn canceller(&self) -> Canceller {
        self.stream.canceller()
    }

    /// True once the watch was cancelled. It then reports nothing more.
    pub fn is_cancelled(&self) -> bool {
        self.stream.is_cancelled()
    }
}

impl Iterator for Watch {
    type Item = Result<Event, Error>;

    fn next(&mut self) -> Option<Self::Item> {
        self.next_within(Duration::MAX).transpose()
    }
}

/// The async form of [`Watch`]: a [`Stream`] of events. A background thread reads a limited number
/// of changes ahead. Dropping the watch ends this thread, and closes the connection.
///
/// An error does not end the stream: if it is polled again, the watch tries again.
#[derive(Debug)]
#[must_use = "the watch ends when this value is dropped"]
pub struct AsyncWatch {
    stream: AsyncWatchStream,
    decoder: EventDecoder,
}

impl AsyncWatch {
    pub(super) fn start(options: Options, path: Path, cache: &MemberCache) -> Result<Self, Error> {
        let stream = open_stream(options, path, cache)?;
        let stream = AsyncWatchStream::spawn(stream, ErrorPolicy::Continue)?;
        Ok(Self { stream, decoder: EventDecoder::default() })
    }

    /// Waits for the next event. Returns `None` if the watch was
    /// [cancelled](AsyncWatch::is_cancelled). If the future is dropped, no event is lost.
    pub async fn next(&mut self) -> Option<Result<Event, Error>> {
        poll_fn(|cx| Pin::new(&mut *self).poll_next(cx)).await
    }

    /// Waits up to `timeout` for the next event. Returns `None` if there is none in this time, or
    /// if the watch was cancelled. If the future is dropped, no event is lost.
    pub async fn next_within(&mut self, timeout: Duration) -> Result<Option<Event>, Error> {
        poll_within(timeout, |cx| Pin::new(&mut *self).poll_next(cx)).await.flatten().transpose()
    }

    /// The reason why the watch cannot report anything. See [`Watch::failure`].
    pub fn failure(&self) -> Option<Error> {
        self.stream.failure().map(Error::from)
    }

    /// The keys that the current values have omitted. See [`Watch::protected_keys`].
    pub fn protected_keys(&self) -> Vec<String> {
        self.stream.protected_keys().iter().map(|key| key.as_str().to_owned()).collect()
    }

    /// Returns a handle with which another task or thread can end this watch.
    pub fn canceller(&self) -> Canceller {
        self.stream.canceller.clone()
    }

    /// True once the watch was cancelled. It then reports nothing more.
    pub fn is_cancelled(&self) -> bool {
        self.stream.canceller.is_cancelled()
    }
}

impl Stream for AsyncWatch {
    type Item = Result<Event, Error>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        loop {
            if let Some(event) = self.decoder.events.pop_front() {
                return Poll::Ready(Some(Ok(event)));
            }
            if self.is_cancelled() {
                return Poll::Ready(None);
            }
            match ready!(Pin::new(&mut self.stream).poll_next(cx)) {
                Some(Ok(event)) => self.decoder.push(event),
                Some(Err(error)) => return Poll::Ready(Some(Err(error.into()))),
                None => return Poll::Ready(None),
            }
        }
    }
}

fn open_stream(options: Options, path: Path, cache: &MemberCache) -> Result<WatchStream, Error> {
    let watch = api::Watch { path, scope: WatchScope::Subtree, values: true };

    // No ensemble has the id 0. So the watch treats this as a position in another ensemble, and
    // first reports the current values.
    let foreign_position = Position::new(Revision::ZERO, Some(ClusterId::new(0)));
    Ok(WatchStream::start_with(options, watch, Some(foreign_position), cache)?)
}

/// Splits the events of a [`WatchStream`] into events about single keys.
#[derive(Debug, Default)]
struct EventDecoder {
    events: VecDeque<Event>,
    /// True once the watch has begun to report the current values.
    has_started: bool,
}

impl EventDecoder {
    fn push(&mut self, event: WatchEvent) {
        match event {
            WatchEvent::Changes(changes) => {
                self.events.extend(changes.effects.iter().map(|effect| {
                    let key = effect.path().as_str().to_owned();
                    match effect.after {
                        Some(_) => {
                            Event::Set(Entry::new(key, effect.value.clone(), changes.revision))
                        }
                        None => Event::Deleted(key),
                    }
                }));
            }
            WatchEvent::State(key_values) => {
                self.events.extend(key_values.into_iter().map(|it| Event::Set(it.into())))
            }
            WatchEvent::Whole => self.events.push_back(Event::Complete),
            WatchEvent::Lost(_) if self.has_started => self.events.push_back(Event::Restarted),
            WatchEvent::Lost(_) => self.has_started = true,
            WatchEvent::Upto(_) => {}
        }
    }
}
