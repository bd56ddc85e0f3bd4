//! Reads a listing of any length, page by page.

use crate::error::ClientError;
use crate::operations::typed_op::Listing;
use crate::results::Read;
use std::vec;
use zabkeeper_core::api::{KeyValue, Page};
use zabkeeper_core::types::Revision;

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
        loop {
            if let Some(key_value) = self.page.next() {
                return Some(Ok(key_value));
            }
            let listing = self.remaining_listing.take()?;
            match read_page(&listing) {
                Ok(read) => self.store_page(listing, read),
                Err(error) => return Some(Err(error)),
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
