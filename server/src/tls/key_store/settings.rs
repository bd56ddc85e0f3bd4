//! The limits of a store, and the names of its settings.

/// As for other files of TLS. A store with all public CAs has about 200 KiB.
pub(super) const MAX_STORE_BYTES: usize = 4 << 20;
pub(super) const MAX_PASSWORD_BYTES: usize = 4096;
/// The rounds of hashing in all key derivations of one store, which take a few seconds. `keytool`
/// asks for 30,000.
pub(super) const MAX_ROUNDS: u64 = 5_000_000;

/// The names by which errors refer to the settings of a store.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct StoreSettings {
    /// For example, `ssl.keyStore.location`.
    pub(crate) location: &'static str,
    /// For example, `ssl.keyStore.password or .passwordPath`.
    pub(crate) password: &'static str,
}
