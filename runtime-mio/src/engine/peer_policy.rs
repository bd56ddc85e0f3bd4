//! Which other nodes a node contacts and believes.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// By default, the node's log and its JSON configuration decide that. Clones share their state, so
/// that another thread can change the policy while the node runs.
#[derive(Clone, Debug, Default)]
pub struct PeerPolicy {
    follows_zoo_cfg: bool,
    rules: Arc<Mutex<Rules>>,
}

#[derive(Debug, Default)]
struct Rules {
    allowed_addresses: Option<BTreeSet<String>>,
    ignores_other_ensembles: bool,
}

impl PeerPolicy {
    /// For a node whose frontend lets the members follow the lines of a `zoo.cfg`. The engine then
    /// neither moves the node to its configured addresses, nor compares them with its ensemble.
    pub fn for_zoo_cfg() -> Self {
        Self { follows_zoo_cfg: true, ..Self::default() }
    }

    /// Sets the only addresses that the node may contact, or allows all. The node's directory may be
    /// a copy for tests, whose log still has the addresses of the real servers.
    pub fn allow_only(&self, addresses: Option<BTreeSet<String>>) {
        self.lock().allowed_addresses = addresses;
    }

    /// True unless all addresses are allowed.
    pub fn is_restricted(&self) -> bool {
        self.lock().allowed_addresses.is_some()
    }

    /// If true, finding another ensemble does not stop the node, because its frontend decides
    /// between the two.
    pub fn set_ignores_other_ensembles(&self, ignores: bool) {
        self.lock().ignores_other_ensembles = ignores;
    }

    pub(crate) const fn follows_zoo_cfg(&self) -> bool {
        self.follows_zoo_cfg
    }

    pub(crate) fn may_contact(&self, address: &str) -> bool {
        self.lock().allowed_addresses.as_ref().is_none_or(|allowed| allowed.contains(address))
    }

    pub(crate) fn ignores_other_ensembles(&self) -> bool {
        self.lock().ignores_other_ensembles
    }

    fn lock(&self) -> MutexGuard<'_, Rules> {
        self.rules.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
