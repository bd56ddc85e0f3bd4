//! The results of release 0.1.0.

use crate::error::ClientError;
use crate::reply_slot::PendingReply;
use crate::results::Completion;
use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};
use zabkeeper_core::store::Answer;
use zabkeeper_core::types::{RequestId, Revision};

#[derive(Clone, PartialEq, Eq, Debug)]
#[doc(hidden)]
pub struct Done {
    pub revision: Revision,
    pub answer: Answer,
}

#[doc(hidden)]
pub type Completed = (RequestId, Result<Done, ClientError>);

impl From<Completion> for Done {
    fn from(completion: Completion) -> Self {
        Self { revision: completion.revision, answer: completion.response.into() }
    }
}

impl From<Done> for Completion {
    fn from(done: Done) -> Self {
        Self::new(done.revision, done.answer.into())
    }
}

#[derive(Debug)]
#[doc(hidden)]
pub struct Asked(pub(super) PendingReply);

impl Asked {
    pub fn wait(self) -> Result<Done, ClientError> {
        self.0.wait().map(Done::from)
    }

    pub fn poll(&mut self) -> Option<Result<Done, ClientError>> {
        Some(self.0.poll()?.map(Done::from))
    }
}

impl Future for Asked {
    type Output = Result<Done, ClientError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        Future::poll(Pin::new(&mut self.0), cx).map_ok(Done::from)
    }
}
