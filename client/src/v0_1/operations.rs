//! The methods that [`Operations`] had in release 0.1.0.
//!
//! `call` and `execute` are defined in terms of each other, so that an implementation can provide
//! either.

use crate::{ClientError, Completion, Operations};
use zabkeeper_core::{api, store};

pub(crate) fn execute_with_call<C: Operations + ?Sized>(
    client: &mut C,
    op: api::Op,
) -> Result<Completion, ClientError> {
    let Ok(op) = store::Op::try_from(op) else {
        return Err(ClientError::Invalid("this client lacks `Operations::execute`".to_owned()));
    };
    client.call(op).map(Completion::from)
}

macro_rules! v0_1_operations {
    () => {
        #[doc(hidden)]
        fn call(&mut self, op: $crate::store::Op) -> Result<$crate::Done, ClientError> {
            self.execute(op.into()).map($crate::Done::from)
        }

        #[doc(hidden)]
        fn walk(&mut self, listing: Listing, level: ReadLevel) -> ListIter<'_, Self>
        where
            Self: Sized,
        {
            self.list_iter(listing, level)
        }

        #[doc(hidden)]
        fn create(
            &mut self,
            path: &Path,
            value: Payload,
            lasts: $crate::store::Lasts,
        ) -> Result<Written, ClientError> {
            self.create_with_mode(path, value, lasts.into())
        }

        #[doc(hidden)]
        fn create_next(
            &mut self,
            above: &Path,
            prefix: &str,
            value: Payload,
            lasts: $crate::store::Lasts,
        ) -> Result<(Path, Written), ClientError> {
            self.create_sequential(above, prefix, value, lasts.into())
        }

        #[doc(hidden)]
        fn transact(
            &mut self,
            txn: $crate::store::Txn,
        ) -> Result<(Revision, $crate::store::Transacted), ClientError> {
            let (revision, result) = self.run_txn(txn.into())?;
            Ok((revision, result.into()))
        }
    };
}
