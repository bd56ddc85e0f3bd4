//! The responses of release 0.1.0, and their conversion to and from those of [`crate::api`].

use crate::api::{
    self, KeyValue, Page, Path, RejectReason, RevisionChanges, SessionError, SessionInfo, Stat,
};
use crate::types::ReplicaResult;
use crate::zab::Status;
use alloc::boxed::Box;
use alloc::vec::Vec;

#[derive(Clone, PartialEq, Eq, Debug)]
#[doc(hidden)]
pub enum Answer {
    Written(Outcome),
    Transacted(Transacted),
    Node(Option<KeyValue>),
    List(Option<Page>),
    Status(Box<Status>),
    Session(Result<SessionInfo, SessionError>),
    Sessions { sessions: Vec<SessionInfo>, more: bool },
    Changes(Changes),
}

#[doc(hidden)]
pub type Outcome = Result<Stat, RejectReason>;

#[derive(Clone, PartialEq, Eq, Debug)]
#[doc(hidden)]
pub struct Transacted {
    pub held: bool,
    pub steps: Result<Vec<Stepped>, Failed>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
#[doc(hidden)]
pub enum Stepped {
    Held,
    Got(Option<KeyValue>),
    Written(Stat),
    Named(Path, Stat),
}

#[derive(Clone, PartialEq, Eq, Debug)]
#[doc(hidden)]
pub struct Failed {
    pub index: u32,
    pub why: RejectReason,
}

#[derive(Clone, PartialEq, Eq, Debug)]
#[doc(hidden)]
pub struct Changes {
    pub told: Vec<RevisionChanges>,
    pub then: Then,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[doc(hidden)]
pub enum Then {
    Live,
    Ask,
    Lost,
}

impl Answer {
    pub const fn rejected(&self) -> Option<RejectReason> {
        match self {
            Self::Written(Err(reason)) => Some(*reason),
            Self::Transacted(Transacted { steps: Err(failure), .. }) => Some(failure.why),
            _ => None,
        }
    }
}

impl From<api::RequestResult<api::Response>> for ReplicaResult<Answer> {
    fn from(result: api::RequestResult<api::Response>) -> Self {
        match result {
            api::RequestResult::Done { revision, response } => {
                Self::Done { revision, answer: response.into() }
            }
            api::RequestResult::Refused(refusal) => Self::Refused(refusal.into()),
            api::RequestResult::Invalid(reason) => Self::Invalid(reason),
            api::RequestResult::Unknown => Self::Unknown,
        }
    }
}

impl From<Answer> for api::Response {
    fn from(response: Answer) -> Self {
        match response {
            Answer::Written(result) => Self::Written(result.map_err(Into::into)),
            Answer::Transacted(result) => Self::Txn(result.into()),
            Answer::Node(key) => Self::KeyValue(key),
            Answer::List(page) => Self::List(page),
            Answer::Status(status) => Self::Status(status),
            Answer::Session(result) => Self::Session(result),
            Answer::Sessions { sessions, more } => Self::Sessions { sessions, has_more: more },
            Answer::Changes(report) => Self::Changes(report.into()),
        }
    }
}

impl From<api::Response> for Answer {
    fn from(response: api::Response) -> Self {
        match response {
            api::Response::Written(result) => Self::Written(result.map_err(Into::into)),
            api::Response::Txn(result) => Self::Transacted(result.into()),
            api::Response::KeyValue(key) => Self::Node(key),
            api::Response::Audited(audited) => audited.1.into(),
            api::Response::AuditedAcl(audited) => audited.1.into(),
            api::Response::ZooKeeper(_)
            | api::Response::Undeleted(_)
            | api::Response::PermissionDenied
            | api::Response::SessionClients(_)
            | api::Response::LoadSample(_)
            | api::Response::Acl(_)
            | api::Response::Access(_) => Self::Written(Err(RejectReason::Other)),
            api::Response::List(page) => Self::List(page),
            api::Response::Status(status) => Self::Status(status),
            api::Response::Session(result) => Self::Session(result),
            api::Response::Sessions { sessions, has_more: more } => {
                Self::Sessions { sessions, more }
            }
            api::Response::Changes(report) => Self::Changes(report.into()),
        }
    }
}

impl From<Transacted> for api::TxnResult {
    fn from(result: Transacted) -> Self {
        let Transacted { held, steps } = result;
        Self {
            checks_passed: held,
            steps: steps.map(|list| list.into_iter().map(Into::into).collect()).map_err(Into::into),
        }
    }
}

impl From<api::TxnResult> for Transacted {
    fn from(result: api::TxnResult) -> Self {
        let api::TxnResult { checks_passed: held, steps } = result;
        Self {
            held,
            steps: steps.map(|list| list.into_iter().map(Into::into).collect()).map_err(Into::into),
        }
    }
}

impl From<Stepped> for api::StepResult {
    fn from(result: Stepped) -> Self {
        match result {
            Stepped::Held => Self::CheckPassed,
            Stepped::Got(key) => Self::Read(key),
            Stepped::Written(stat) => Self::Written(stat),
            Stepped::Named(path, stat) => Self::CreatedSequential(path, stat),
        }
    }
}

impl From<api::StepResult> for Stepped {
    fn from(result: api::StepResult) -> Self {
        match result {
            api::StepResult::CheckPassed => Self::Held,
            api::StepResult::Read(key) => Self::Got(key),
            api::StepResult::Written(stat) => Self::Written(stat),
            api::StepResult::CreatedSequential(path, stat) => Self::Named(path, stat),
        }
    }
}

impl From<Failed> for api::TxnFailure {
    fn from(failure: Failed) -> Self {
        let Failed { index, why: error } = failure;
        Self { index, error: error.into() }
    }
}

impl From<api::TxnFailure> for Failed {
    fn from(failure: api::TxnFailure) -> Self {
        let api::TxnFailure { index, error } = failure;
        Self { index, why: error.into() }
    }
}

impl From<Changes> for api::WatchReport {
    fn from(report: Changes) -> Self {
        let Changes { told: changes, then: status } = report;
        Self { changes, status: status.into() }
    }
}

impl From<api::WatchReport> for Changes {
    fn from(report: api::WatchReport) -> Self {
        let api::WatchReport { changes, status } = report;
        Self { told: changes, then: status.into() }
    }
}

impl From<Then> for api::WatchStatus {
    fn from(status: Then) -> Self {
        match status {
            Then::Live => Self::Live,
            Then::Ask => Self::MustResume,
            Then::Lost => Self::ChangesLost,
        }
    }
}

impl From<api::WatchStatus> for Then {
    fn from(status: api::WatchStatus) -> Self {
        match status {
            api::WatchStatus::Live => Self::Live,
            api::WatchStatus::MustResume => Self::Ask,
            api::WatchStatus::ChangesLost => Self::Lost,
        }
    }
}
