//! The former names of public methods.

use crate::cluster::Cluster;
use crate::run::options::SimOptions;
use crate::run::service::ServiceOptions;
use std::time::Duration;
use zabkeeper_core::service;
use zabkeeper_core::types::Rng;

#[doc(hidden)]
impl Cluster {
    #[deprecated = "renamed to `set_timeout`"]
    pub fn set_patience(&mut self, timeout: Duration) {
        self.set_timeout(timeout)
    }
}

#[doc(hidden)]
impl SimOptions {
    #[deprecated = "renamed to `fault_free`"]
    pub fn calm(nodes: u32) -> Self {
        Self::fault_free(nodes)
    }

    #[deprecated = "renamed to `service_limits`"]
    pub fn service(&self) -> service::Limits {
        self.service_limits()
    }

    #[deprecated = "renamed to `transfer_allowance`"]
    pub fn moving(&self) -> u64 {
        self.transfer_allowance()
    }
}

#[doc(hidden)]
impl ServiceOptions {
    #[deprecated = "renamed to `generate`"]
    pub fn draw(rng: &mut Rng) -> Self {
        Self::generate(rng)
    }
}
