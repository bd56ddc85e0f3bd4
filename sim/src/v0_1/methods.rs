//! The former names of public methods.

use crate::cluster::{Cluster, Failure, Via};
use crate::plan::options::SimOptions;
use crate::plan::service::ServiceOptions;
use std::time::Duration;
use zabkeeper_core::service;
use zabkeeper_core::store::{Answer, Query, Transacted, Txn};
use zabkeeper_core::types::{ReadLevel, Rng};

impl Cluster {
    #[doc(hidden)]
    pub fn transact(&mut self, via: impl Into<Via>, txn: Txn) -> Result<Transacted, Failure> {
        self.run_txn(via, txn.into()).map(Transacted::from)
    }

    #[doc(hidden)]
    pub fn read(
        &mut self,
        via: impl Into<Via>,
        query: Query,
        level: ReadLevel,
    ) -> Result<Answer, Failure> {
        self.query(via, query.into(), level).map(Answer::from)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `set_timeout`"]
    pub fn set_patience(&mut self, timeout: Duration) {
        self.set_timeout(timeout)
    }
}

impl SimOptions {
    #[doc(hidden)]
    #[deprecated = "renamed to `fault_free`"]
    pub fn calm(nodes: u32) -> Self {
        Self::fault_free(nodes)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `service_limits`"]
    pub fn service(&self) -> service::Limits {
        self.service_limits()
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `transfer_allowance`"]
    pub fn moving(&self) -> u64 {
        self.transfer_allowance()
    }
}

impl ServiceOptions {
    #[doc(hidden)]
    #[deprecated = "renamed to `generate`"]
    pub fn draw(rng: &mut Rng) -> Self {
        Self::generate(rng)
    }
}
