//! Mutants: bugs planted in the core on purpose. A simulator that misses them would miss real bugs
//! as well.

use crate::run::plan::Plan;
use crate::run::run;
use crate::run::sweep::{SweepOptions, sweep};

use zabkeeper_core::mutants::Mutant;

/// All mutants, each with its number in `core/src/mutants.rs`.
pub const ALL_MUTANTS: &[(Mutant, &str)] = &[
    (Mutant::AckAtAppend, "M1"),
    (Mutant::AckHistoryUnflushed, "M2"),
    (Mutant::EnterBeforeHistory, "M3"),
    (Mutant::PromiseInMemory, "M4"),
    (Mutant::LeaderInfoUnflushed, "M5"),
    (Mutant::VoteUnflushed, "M6"),
    (Mutant::CompletionCoversAll, "M7"),
    (Mutant::KeepDuties, "M8, M34"),
    (Mutant::IgnoreStorageFailure, "M9"),
    (Mutant::ApplyBeforeDurable, "M10"),
    (Mutant::PruneUnsaved, "M13"),
    (Mutant::HalfIsQuorum, "M15"),
    (Mutant::LeaderCountsUnflushed, "M16"),
    (Mutant::CommitOldEpochByCounting, "M19, M20"),
    (Mutant::CountUncounted, "M22"),
    (Mutant::AckEpochToAnother, "M23"),
    (Mutant::SkipTruncation, "M24"),
    (Mutant::TruncateTooFar, "M25"),
    (Mutant::DiffByRange, "M26"),
    (Mutant::SnapshotOverlays, "M27"),
    (Mutant::SnapshotOfLess, "M28"),
    (Mutant::AttachGap, "M29"),
    (Mutant::OldCommit, "M30"),
    (Mutant::LeadThoughBehind, "M31"),
    (Mutant::ProposeEarly, "M32"),
    (Mutant::DropInherited, "M33"),
    (Mutant::VoteWithoutEpoch, "M35"),
    (Mutant::VoteByLastEntry, "M36"),
    (Mutant::KeepVotesOfOldRound, "M37"),
    (Mutant::AnyPacketRestartsFinalize, "M39"),
    (Mutant::WipedNodeCounts, "M40"),
    (Mutant::AnyPacketDelaysVote, "M41"),
    (Mutant::ReadWithoutRound, "M42"),
    (Mutant::ReadJoinsRound, "M43"),
    (Mutant::FailOnStepDown, "M48"),
    (Mutant::ForgetPending, "M50"),
    (Mutant::CounterWraps, "M54"),
    (Mutant::NoHeartbeat, "M55"),
    (Mutant::ForgetActivation, "M56"),
    (Mutant::ResendUnanswered, "M58"),
    (Mutant::ForgetSeen, "M59"),
    (Mutant::ForgetExpired, "M60"),
    (Mutant::CallSentTimedOut, "M61"),
    (Mutant::StampCheckpointLate, "M62"),
    (Mutant::HaltByTime, "M70"),
    (Mutant::ServeOnHungDisk, "M71"),
    (Mutant::AckPartUnstaged, "M74"),
    (Mutant::AckHistoryAtArrival, "M75"),
    (Mutant::AnswerWithoutEnd, "M76"),
    (Mutant::KeepNothing, "M78"),
    (Mutant::LoseParkedPart, "M115"),
    (Mutant::ShunForever, "M116"),
    (Mutant::TransferBeforeCatchUp, "M121"),
    (Mutant::ProposeAfterTransfer, "M122"),
    (Mutant::InstallUnsealed, "M79"),
    (Mutant::OldDiskCounts, "M63"),
    (Mutant::DoAgain, "M44"),
    (Mutant::ForgetAnswers, "M45"),
    (Mutant::HearOwnClients, "M46"),
    (Mutant::JudgeAtArrival, "M47"),
    (Mutant::AllowGaps, "M95"),
    (Mutant::IgnoreAttachment, "M96"),
    (Mutant::KeepOneKey, "M97"),
    (Mutant::UndoPart, "M98"),
    (Mutant::NumberByPresent, "M99"),
    (Mutant::ExpireEarly, "M100"),
    (Mutant::ExpireByWallClock, "M120"),
    (Mutant::SkipSlowWatcher, "M101"),
    (Mutant::ForgetGap, "M102"),
    (Mutant::WatchOverSnapshot, "M103"),
    (Mutant::SaveHistoryLate, "M104"),
    (Mutant::FreshByItself, "M105"),
    (Mutant::TrustOneClock, "M110"),
    (Mutant::ResumeAnywhere, "M111"),
    (Mutant::OverwriteOnFullDisk, "M106"),
    (Mutant::AnswerAsReady, "M81"),
    (Mutant::KeepGrant, "M82"),
    (Mutant::KeepPage, "M83"),
    (Mutant::KeepBlocked, "M84"),
    (Mutant::KeepCharge, "M85"),
    (Mutant::KeepPlace, "M86"),
    (Mutant::KeepPaused, "M87"),
    (Mutant::SpeakNewest, "M92"),
    (Mutant::NumberUnsupported, "M93"),
    (Mutant::TakeAll, "M89"),
    (Mutant::ServeWithoutPlace, "M90"),
    (Mutant::KeepListingsWaiting, "M91"),
    (Mutant::EnsemblesMix, "M94"),
    (Mutant::LearnerCounted, "M17"),
    (Mutant::CommitByNewMajorityOnly, "M49"),
    (Mutant::SecondChangeWhilePending, "M51"),
    (Mutant::DoneBeforeActivation, "M57"),
    (Mutant::PromoteBeforeCatchUp, "M123"),
    (Mutant::PromoteUnreachable, "M190"),
    (Mutant::StaleRejectionHalts, "M124"),
    (Mutant::FollowOnlyByJointQuorum, "M125"),
    (Mutant::RaiseWithoutAllMembers, "M127"),
    (Mutant::ResolveNewestMembershipOnly, "M128"),
    (Mutant::CommitByOldMajorityOnly, "M130"),
    (Mutant::RemovedLeaderCountsItself, "M52"),
    (Mutant::NodeIdReused, "M131"),
    (Mutant::AddressChangeResetsRole, "M132"),
    (Mutant::SnapshotWithOldMembership, "M133"),
    (Mutant::SnapshotOmitsLevel, "M134"),
    (Mutant::TruncationKeepsMembership, "M135"),
    (Mutant::UnawareVoterSilent, "M136"),
    (Mutant::DuplicateAddress, "M137"),
    (Mutant::CancelWhileCommitting, "M138"),
    (Mutant::ForgetLives, "M139"),
    (Mutant::EndUnreadSessions, "M141"),
    (Mutant::ReportWithoutMemory, "M142"),
    (Mutant::ReportAllAtOnce, "M143"),
    (Mutant::CountEveryRequestOnce, "M144"),
    (Mutant::HideLargeChange, "M145"),
    (Mutant::ResumeAfterUnknownChange, "M146"),
    (Mutant::AcceptOnlySuccessor, "M147"),
    (Mutant::RaiseBeforeCommit, "M148"),
    (Mutant::FollowerPinsLog, "M149"),
    (Mutant::RemovedNodeDeposesLeader, "M150"),
    (Mutant::EmptyTwinServes, "M155"),
    (Mutant::OutdatedTwinServes, "M156"),
    (Mutant::NoInvitation, "M157"),
    (Mutant::TrustUncommittedId, "M170"),
    (Mutant::VoteToNewestAddressOnly, "M171"),
    (Mutant::DialNewestAddressOnly, "M172"),
    (Mutant::ExpireDuringTransfer, "M173"),
    (Mutant::RemovedLeaderRetries, "M174"),
    (Mutant::IgnoreElements, "M160"),
    (Mutant::SearchEveryLevel, "M161"),
    (Mutant::AdmitAllSteps, "M162"),
    (Mutant::ReplyBeforeChange, "M163"),
    (Mutant::DropRenewedTimer, "M180"),
    (Mutant::KeepInheritedKeys, "M181"),
    (Mutant::FillBatchEarly, "M182"),
    (Mutant::ReserveStrictlyInOrder, "M183"),
    (Mutant::AdmitAllDeletes, "M184"),
    (Mutant::ReportAfterRequests, "M185"),
];

/// Returns the mutant with this name.
pub fn by_name(name: &str) -> Option<Mutant> {
    ALL_MUTANTS.iter().map(|(mutant, _)| *mutant).find(|mutant| format!("{mutant:?}") == name)
}

/// Name of a mutant that changes nothing in the core, but makes an invariant check fail. If a sweep
/// does not report this failure, it would not report real ones either.
pub const CANARY_MUTANT: &str = "Canary";

/// Result of the search for a seed that detects a mutant.
#[derive(Clone, Debug)]
#[allow(missing_docs, reason = "the names describe the fields")]
pub struct MutantResult {
    pub name: String,
    /// First seed that detected the mutant, with the violation.
    pub detection: Option<(u64, crate::check::Violation)>,
    pub seeds_tried: u64,
}

/// Runs up to `max_seeds` seeds until one detects the mutant `name`.
pub fn find_killing_seed(name: &str, first_seed: u64, max_seeds: u64, jobs: usize) -> MutantResult {
    let run_seed = |seed| {
        let mut plan = Plan::generate(seed);
        plan.mutant = Some(name.to_string());
        let mut report = run(&plan, false);
        // A failure counts only if the seed passes without the mutant.
        plan.mutant = None;
        if report.violation.is_some() && run(&plan, false).violation.is_some() {
            report.violation = None;
        }
        report
    };
    let options = SweepOptions { first_seed, seeds: max_seeds, jobs, max_failures: 1 };
    let summary = sweep(&options, run_seed, |_| {});
    let first = summary.failures.into_iter().next();
    MutantResult {
        name: name.to_string(),
        detection: first.and_then(|(seed, report)| Some((seed, report.violation?))),
        seeds_tried: summary.run_count,
    }
}
