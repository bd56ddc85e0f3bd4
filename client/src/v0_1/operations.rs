//! The methods that [`Operations`](crate::Operations) had in release 0.1.0.
//!
//! `call` and `execute` are defined in terms of each other, so that an implementation can provide
//! either. The compiler therefore accepts an implementation with neither. Its operations fail,
//! instead of overflowing the stack.

use super::results::Done;
use crate::error::ClientError;
use crate::results::Completion;
use std::any::type_name;
use std::cell::Cell;
use zabkeeper_core::{api, store};

thread_local! {
    /// The type whose default `execute` is running, if there is one.
    static TYPE_WITHOUT_EXECUTE: Cell<Option<&'static str>> = const { Cell::new(None) };
}

/// The default of `execute` for the type `C`.
pub(crate) fn execute_with_call<C: ?Sized>(
    op: api::Op,
    call: impl FnOnce(store::Op) -> Result<Done, ClientError>,
) -> Result<Completion, ClientError> {
    let op = store::Op::try_from(op).map_err(|_| missing_execute_error())?;
    let outer_type = TYPE_WITHOUT_EXECUTE.replace(Some(type_name::<C>()));
    let result = call(op);
    TYPE_WITHOUT_EXECUTE.set(outer_type);
    result.map(Completion::from)
}

/// The default of `call` for the type `C`.
pub(crate) fn call_with_execute<C: ?Sized>(
    op: store::Op,
    execute: impl FnOnce(api::Op) -> Result<Completion, ClientError>,
) -> Result<Done, ClientError> {
    if TYPE_WITHOUT_EXECUTE.get() == Some(type_name::<C>()) {
        return Err(missing_execute_error());
    }
    execute(op.into()).map(Done::from)
}

fn missing_execute_error() -> ClientError {
    ClientError::Invalid("this client lacks `Operations::execute`".to_owned())
}

macro_rules! v0_1_operations {
    () => {
        #[doc(hidden)]
        fn call(
            &mut self,
            op: zabkeeper_core::store::Op,
        ) -> Result<$crate::v0_1::results::Done, ClientError> {
            $crate::v0_1::operations::call_with_execute::<Self>(op, |op| self.execute(op))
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
            lasts: zabkeeper_core::store::Lasts,
        ) -> Result<Written, ClientError> {
            self.create_with_mode(path, value, lasts.into())
        }

        #[doc(hidden)]
        fn create_next(
            &mut self,
            above: &Path,
            prefix: &str,
            value: Payload,
            lasts: zabkeeper_core::store::Lasts,
        ) -> Result<(Path, Written), ClientError> {
            self.create_sequential(above, prefix, value, lasts.into())
        }

        #[doc(hidden)]
        fn transact(
            &mut self,
            txn: zabkeeper_core::store::Txn,
        ) -> Result<(Revision, zabkeeper_core::store::Transacted), ClientError> {
            let (revision, result) = self.run_txn(txn.into())?;
            Ok((revision, result.into()))
        }
    };
}
