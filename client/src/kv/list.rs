//! Iterates over listed entries.

use super::entry::Entry;
use super::error::Error;
use crate::operations::Operations;
use crate::operations::page_cursor::PageCursor;
use crate::operations::typed_op::Listing;
use crate::shared_client::SharedClient;
use zabkeeper_core::types::ReadLevel;

/// The listed entries, in the order of their keys. They are read in pages, so changes that are made
/// meanwhile may or may not be included. The iteration ends after an error.
#[derive(Debug)]
pub struct Entries {
    client: SharedClient,
    pages: PageCursor,
}

impl Entries {
    pub(super) fn new(client: SharedClient, listing: Listing) -> Self {
        Self { client, pages: PageCursor::new(listing) }
    }
}

impl Iterator for Entries {
    type Item = Result<Entry, Error>;

    fn next(&mut self) -> Option<Self::Item> {
        let key_value =
            self.pages.next(|listing| self.client.list(listing, ReadLevel::Linearizable))?;
        Some(key_value.map(Entry::from).map_err(Error::from))
    }
}
