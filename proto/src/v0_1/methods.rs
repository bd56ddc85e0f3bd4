//! The former names of public methods.

use crate::frame::Frame;

impl Frame<'_> {
    #[doc(hidden)]
    #[deprecated = "renamed to `encoded_len`"]
    pub fn consumed(&self) -> usize {
        self.encoded_len()
    }
}
