//! Fingerprints of 128 bits that distinguish states.
//!
//! Among ten million different states, the probability that any two share a fingerprint is 10^-25.
//! A hardware fault during the search is more likely.

use siphasher::sip128::{Hasher128, SipHasher13};
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::hash::{Hash, Hasher};
use std::ops::Deref;
use std::sync::Arc;

/// Computes the fingerprint of a value. The same value has the same fingerprint in every run.
pub(super) fn fingerprint(value: &impl Hash) -> u128 {
    let mut hasher = SipHasher13::new();
    value.hash(&mut hasher);
    hasher.finish128().as_u128()
}

/// Placeholder for the fingerprint of a value that has changed, until the fingerprint is computed
/// again.
const STALE_FINGERPRINT: u128 = 0;

/// Part of a state, with its fingerprint. States that do not differ in this part share a single
/// copy.
#[derive(Debug)]
pub(super) struct Fingerprinted<T> {
    fingerprint: u128,
    value: Arc<T>,
}

impl<T: Hash> Fingerprinted<T> {
    pub(super) fn new(value: T) -> Self {
        Self { fingerprint: fingerprint(&value), value: Arc::new(value) }
    }

    /// Computes the fingerprint again if the value has changed.
    pub(super) fn refresh_fingerprint(&mut self) {
        if self.fingerprint == STALE_FINGERPRINT {
            self.fingerprint = fingerprint(&*self.value);
        }
    }
}

impl<T: Clone> Fingerprinted<T> {
    /// Returns a mutable reference to the value. The caller must call
    /// [`Fingerprinted::refresh_fingerprint`] before the value is compared.
    pub(super) fn make_mut(&mut self) -> &mut T {
        self.fingerprint = STALE_FINGERPRINT;
        Arc::make_mut(&mut self.value)
    }
}

/// Pool that keeps a single copy of each value for all states that contain it.
#[derive(Debug)]
pub(super) struct InternPool<T> {
    values: BTreeMap<u128, Fingerprinted<T>>,
}

impl<T> InternPool<T> {
    /// Maximum number of values. When it is reached, the pool is cleared.
    const MAX_VALUES: usize = 100_000;

    pub(super) fn intern(&mut self, value: &mut Fingerprinted<T>) {
        if self.values.len() >= Self::MAX_VALUES {
            self.values.clear();
        }
        *value = self.values.entry(value.fingerprint).or_insert_with(|| value.clone()).clone();
    }
}

impl<T> Default for InternPool<T> {
    fn default() -> Self {
        Self { values: BTreeMap::new() }
    }
}

impl<T> Clone for Fingerprinted<T> {
    fn clone(&self) -> Self {
        Self { fingerprint: self.fingerprint, value: self.value.clone() }
    }
}

impl<T> PartialEq for Fingerprinted<T> {
    fn eq(&self, other: &Self) -> bool {
        self.fingerprint == other.fingerprint
    }
}

impl<T> Eq for Fingerprinted<T> {}

impl<T> Hash for Fingerprinted<T> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u128(self.fingerprint);
    }
}

impl<T> Deref for Fingerprinted<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}
