//! Iterates over listed entries.

use super::entry::Entry;
use super::error::Error;
use crate::block_on::block_on;
use crate::operations::page_cursor::PageCursor;
use crate::operations::typed_op::{Listing, TypedOp};
use crate::reply_slot::Reply;
use crate::results::Read;
use crate::shared_client::SharedClient;
use futures_core::Stream;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use zabkeeper_core::types::ReadLevel;
use zabkeeper_tree::api::Page;

/// The listed entries, in the order of their keys. They are read in pages, so changes that are made
/// meanwhile may or may not be included. The iteration ends after an error.
#[derive(Debug)]
pub struct Entries(pub(super) AsyncEntries);

impl Entries {
    /// Continues past the keys that an ACL forbids the client to read, instead of failing. They are
    /// returned as [protected](Entry::is_protected), and the keys below them are left out. If the
    /// listed key itself is such a key, it is the only entry.
    #[must_use]
    pub fn partial(self) -> Self {
        Self(self.0.partial())
    }
}

impl Iterator for Entries {
    type Item = Result<Entry, Error>;

    fn next(&mut self) -> Option<Self::Item> {
        block_on(self.0.next())
    }
}

/// The async form of [`Entries`].
#[derive(Debug)]
#[must_use = "a listing reads nothing until it is polled"]
pub struct AsyncEntries {
    client: SharedClient,
    pages: PageCursor,
    /// The request for the next page. It outlives a dropped call of `next`.
    pending_page: Option<Reply<Read<Page>>>,
    is_partial: bool,
}

impl AsyncEntries {
    pub(super) fn new(client: SharedClient, listing: Listing) -> Self {
        Self { client, pages: PageCursor::new(listing), pending_page: None, is_partial: false }
    }

    /// See [`Entries::partial`].
    pub fn partial(mut self) -> Self {
        self.is_partial = true;
        self
    }

    /// The next entry, or `None` at the end. If the future is dropped, no entry is lost.
    pub async fn next(&mut self) -> Option<Result<Entry, Error>> {
        poll_fn(|cx| Pin::new(&mut *self).poll_next(cx)).await
    }
}

impl Stream for AsyncEntries {
    type Item = Result<Entry, Error>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let Self { client, pages, pending_page, is_partial } = self.get_mut();
        let list = if *is_partial { TypedOp::partial_list } else { TypedOp::list };
        let key_value = ready!(pages.poll_next(|listing| {
            let request = || client.submit(list(listing, ReadLevel::Linearizable));
            let page = ready!(Pin::new(pending_page.get_or_insert_with(request)).poll(cx));
            *pending_page = None;
            Poll::Ready(page)
        }));
        Poll::Ready(key_value.map(|result| result.map(Entry::from).map_err(Error::from)))
    }
}
