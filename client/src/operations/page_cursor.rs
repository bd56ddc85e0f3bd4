//! Reads a listing of any length, page by page.

use crate::error::ClientError;
use crate::operations::typed_op::Listing;
use crate::results::Read;
use std::task::{Poll, ready};
use std::vec;
use zabkeeper_core::types::Revision;
use zabkeeper_tree::api::{KeyValue, Page};

/// The state of an iteration over a listing.
#[derive(Debug)]
pub(crate) struct PageCursor {
    /// The part of the listing that was not requested yet.
    remaining_listing: Option<Listing>,
    page: vec::IntoIter<KeyValue>,
    /// The revisions of the first and the latest page.
    pub(super) revisions: Option<(Revision, Revision)>,
    pub(super) is_missing: bool,
}

impl PageCursor {
    pub(crate) fn new(listing: Listing) -> Self {
        let page = Vec::new().into_iter();
        Self { remaining_listing: Some(listing), page, revisions: None, is_missing: false }
    }

    /// The next key. Requests the next page if needed.
    pub(crate) fn next(
        &mut self,
        mut read_page: impl FnMut(&Listing) -> Result<Read<Page>, ClientError>,
    ) -> Option<Result<KeyValue, ClientError>> {
        match self.poll_next(|listing| Poll::Ready(read_page(listing))) {
            Poll::Ready(next) => next,
            Poll::Pending => unreachable!("each page is ready"),
        }
    }

    /// Like [`PageCursor::next`]. While `poll_page` is pending, it is called with the same listing.
    pub(crate) fn poll_next(
        &mut self,
        mut poll_page: impl FnMut(&Listing) -> Poll<Result<Read<Page>, ClientError>>,
    ) -> Poll<Option<Result<KeyValue, ClientError>>> {
        loop {
            if let Some(key_value) = self.page.next() {
                return Poll::Ready(Some(Ok(key_value)));
            }
            let Some(listing) = &self.remaining_listing else { return Poll::Ready(None) };
            let result = ready!(poll_page(listing));
            let listing = listing.clone();
            self.remaining_listing = None;
            match result {
                Ok(read) => self.store_page(listing, read),
                Err(error) => return Poll::Ready(Some(Err(error))),
            }
        }
    }

    fn store_page(&mut self, mut listing: Listing, read: Read<Page>) {
        let first = self.revisions.map_or(read.revision, |(first, _)| first);
        self.revisions = Some((first, read.revision));
        self.is_missing = read.answer.is_none();
        let Some(page) = read.answer else { return };
        listing.limit =
            listing.limit.saturating_sub(u32::try_from(page.nodes.len()).unwrap_or(u32::MAX));
        if let Some(last) = page.nodes.last().filter(|_| page.more && listing.limit > 0) {
            listing.after = Some(last.path.clone());
            self.remaining_listing = Some(listing);
        }
        self.page = page.nodes.into_iter();
    }
}
