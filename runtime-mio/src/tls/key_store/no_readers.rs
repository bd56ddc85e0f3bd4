//! Takes the place of the readers without the feature `server`. Only PEM with a plain key works then.

use super::entries::{Certificates, KeyAndChain};
use super::error::StoreProblem;
use super::format::BinaryFormat;
use rustls::pki_types::PrivateKeyDer;

pub(super) fn key(_: BinaryFormat, _: &[u8], _: &str) -> Result<KeyAndChain, StoreProblem> {
    Err(StoreProblem::NeedsFeature)
}

pub(super) fn trusted(_: BinaryFormat, _: &[u8], _: &str) -> Result<Certificates, StoreProblem> {
    Err(StoreProblem::NeedsFeature)
}

pub(super) fn pem_key(_: &str, _: &str) -> Result<PrivateKeyDer<'static>, StoreProblem> {
    Err(StoreProblem::NeedsFeature)
}
