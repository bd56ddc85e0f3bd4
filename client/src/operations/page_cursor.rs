//! Iterates over a listing of any length.

use crate::{ClientError, Listing, Operations};
use std::vec;
use zabkeeper_core::api::KeyValue;
use zabkeeper_core::types::{ReadLevel, Revision};

/// The keys of a listing, in order. Each page is requested when it is needed, so the pages can have
/// different revisions. Changes that are made during the listing may or may not be included. The
/// iteration ends after an error.
#[derive(Debug)]
pub struct ListIter<'a, C> {
    client: &'a mut C,
    pages: PageCursor,
}

/// The state of an iteration over a listing.
#[derive(Debug)]
pub(crate) struct PageCursor {
    level: ReadLevel,
    /// The part of the listing that was not requested yet.
    remaining_listing: Option<Listing>,
    page: vec::IntoIter<KeyValue>,
    revisions: Option<(Revision, Revision)>,
    is_missing: bool,
}

impl<'a, C: Operations> ListIter<'a, C> {
    pub(crate) fn new(client: &'a mut C, listing: Listing, level: ReadLevel) -> Self {
        Self { client, pages: PageCursor::new(listing, level) }
    }

    /// The revisions of the first and the latest page that were read. `None` before the first page.
    pub fn revisions(&self) -> Option<(Revision, Revision)> {
        self.pages.revisions
    }

    /// True if the key [`Listing::path`] did not exist when the latest page was read. Only valid
    /// after the first page.
    pub fn is_missing(&self) -> bool {
        self.pages.is_missing
    }
}

impl PageCursor {
    pub(crate) fn new(listing: Listing, level: ReadLevel) -> Self {
        let page = Vec::new().into_iter();
        Self { level, remaining_listing: Some(listing), page, revisions: None, is_missing: false }
    }

    /// The next key. Requests the next page if needed.
    pub(crate) fn next(
        &mut self,
        client: &mut impl Operations,
    ) -> Option<Result<KeyValue, ClientError>> {
        loop {
            if let Some(key_value) = self.page.next() {
                return Some(Ok(key_value));
            }
            let listing = self.remaining_listing.take()?;
            if let Err(error) = self.fetch_page(client, listing) {
                return Some(Err(error));
            }
        }
    }

    fn fetch_page(
        &mut self,
        client: &mut impl Operations,
        mut listing: Listing,
    ) -> Result<(), ClientError> {
        let read = client.list(&listing, self.level)?;
        let first = self.revisions.map_or(read.revision, |(first, _)| first);
        self.revisions = Some((first, read.revision));
        self.is_missing = read.answer.is_none();
        let Some(page) = read.answer else { return Ok(()) };
        listing.limit =
            listing.limit.saturating_sub(u32::try_from(page.nodes.len()).unwrap_or(u32::MAX));
        if let Some(last) = page.nodes.last().filter(|_| page.more && listing.limit > 0) {
            listing.after = Some(last.path.clone());
            self.remaining_listing = Some(listing);
        }
        self.page = page.nodes.into_iter();
        Ok(())
    }
}

impl<C: Operations> Iterator for ListIter<'_, C> {
    type Item = Result<KeyValue, ClientError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.pages.next(self.client)
    }
}
