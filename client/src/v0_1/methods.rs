//! The former names of public methods.

use super::results::{Asked, Completed, Done};
use crate::async_client::AsyncClient;
use crate::client::Client;
use crate::error::ClientError;
use crate::kv;
use crate::lock::Lock;
use crate::operations::typed_op::{self, TypedOp};
use crate::reply_slot::Reply;
use crate::results::Written;
use crate::shared_client::SharedClient;
use crate::watch_stream::WatchStream;
use std::time::Instant;
use zabkeeper_core::api::{self, Path};
use zabkeeper_core::store::{Lasts, Op, Transacted, Txn};
use zabkeeper_core::types::{Payload, RequestId, Revision};

impl AsyncClient {
    #[doc(hidden)]
    pub fn create(&self, path: &Path, value: Payload, lasts: Lasts) -> Reply<Written> {
        self.create_with_mode(path, value, lasts.into())
    }

    #[doc(hidden)]
    pub fn create_next(
        &self,
        above: &Path,
        prefix: &str,
        value: Payload,
        lasts: Lasts,
    ) -> Reply<(Path, Written)> {
        self.create_sequential(above, prefix, value, lasts.into())
    }

    #[doc(hidden)]
    pub fn transact(&self, txn: Txn) -> Reply<(Revision, Transacted)> {
        let decode = |completion| {
            let (revision, result) = typed_op::complete_txn_result(completion)?;
            Ok((revision, result.into()))
        };
        self.submit(TypedOp { op: api::Op::Write(api::Command::Txn(txn.into())), decode })
    }
}

impl Client {
    #[doc(hidden)]
    pub fn submit(&mut self, op: Op) -> Result<RequestId, ClientError> {
        self.send(op.into())
    }

    #[doc(hidden)]
    pub fn collect(&mut self) -> Result<Option<Completed>, ClientError> {
        Ok(self.receive()?.map(|(request_id, result)| (request_id, result.map(Done::from))))
    }
}

impl kv::Watch {
    #[doc(hidden)]
    #[deprecated = "renamed to `failure`"]
    pub fn trouble(&self) -> Option<kv::Error> {
        self.failure()
    }
}

impl Lock {
    #[doc(hidden)]
    #[deprecated = "renamed to `lease_expiry`"]
    pub fn lives_until(&self) -> Option<Instant> {
        self.lease_expiry()
    }
}

impl SharedClient {
    #[doc(hidden)]
    pub fn begin(&self, op: Op) -> Asked {
        Asked(self.send(op.into()))
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `lease_expiry`"]
    pub fn lives_until(&self) -> Option<Instant> {
        self.lease_expiry()
    }
}

impl WatchStream {
    #[doc(hidden)]
    #[deprecated = "renamed to `failure`"]
    pub fn trouble(&self) -> Option<ClientError> {
        self.failure()
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `last_revision`"]
    pub fn after(&self) -> Option<Revision> {
        self.last_revision()
    }
}
