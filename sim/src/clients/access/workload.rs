//! Random requests of users, inside and outside their grants.
//!
//! The users only read and watch the keys that the linearizability search covers, because it must
//! know every write to them.

use super::admin::{USER_NAMES, next_change};
use super::credentials::access_name;
use crate::check::global_log::GlobalLog;
use zabkeeper_core::types::{Payload, ReadLevel, Revision, Rng, RngExt};
use zabkeeper_tree::api::{
    AccessQuery, Check, Command, CreateMode, ExpectedState, Op, ParentPolicy, Path, Permission,
    Query, Secret, SessionCommand, SessionSeq, Step, Txn, Watch, WatchScope,
};

const WRITTEN_KEYS: [&str; 10] = [
    "app",
    "app/x",
    "app/x",
    "app/x/y",
    "app/x/y/z",
    "app/xy",
    "apple",
    "apple/x",
    "app-2",
    "k/1000",
];
const ONLY_READ_KEYS: [&str; 3] = ["k", "k/1", "app/q"];
/// The parent of sequential keys.
const QUEUE_KEY: &str = "app/q";

/// All users have the same secret, so nothing but its owner protects a session.
const SESSION_SECRET: Secret = Secret::new(*b"shared by users.");
const SESSION_TIMEOUT_MILLIS: u64 = 2_000;

pub(super) fn next_request(rng: &mut Rng, log: &GlobalLog) -> Op {
    match rng.weighted_index(&[10, 5, 8, 1, 1]) {
        0 => Op::Write(random_command(rng)),
        1 => {
            let path = readable_path(rng);
            let recursive = rng.chance(500_000);
            let query = if rng.chance(600_000) {
                Query::Get { path }
            } else {
                Query::List { path, recursive, after: None, limit: 5, with_values: true }
            };
            read(rng, query)
        }
        2 => random_session_request(rng, log),
        3 => Op::Write(Command::Access(Box::new(next_change(rng, log.access.latest())))),
        _ => {
            let user = access_name(rng.pick::<&str>(&USER_NAMES));
            let explain = AccessQuery::Explain {
                user,
                permission: Permission::Write,
                path: written_path(rng),
            };
            let users = AccessQuery::Users { from: None, limit: 10 };
            let query = Query::Access(Box::new(if rng.chance(500_000) { explain } else { users }));
            read(rng, query)
        }
    }
}

fn read(rng: &mut Rng, query: Query) -> Op {
    Op::Read {
        query,
        level: *rng.pick(&[ReadLevel::Linearizable, ReadLevel::Local(Revision::ZERO)]),
    }
}

pub(super) fn random_watch(rng: &mut Rng, log: &GlobalLog) -> Op {
    let path = if rng.chance(100_000) { Path::root() } else { readable_path(rng) };
    let scope = *rng.pick(&[WatchScope::Node, WatchScope::Children, WatchScope::Subtree]);
    let watch = Watch { path, scope, values: rng.chance(700_000) };
    let last = log.last_committed().revision.get();
    let after = rng.chance(400_000).then(|| Revision::new(last.saturating_sub(rng.below(20))));
    read(rng, Query::Watch { watch, after })
}

/// Opens a session, or uses one of any user.
fn random_session_request(rng: &mut Rng, log: &GlobalLog) -> Op {
    let secret = SESSION_SECRET;
    let timeout = SESSION_TIMEOUT_MILLIS;
    let sessions = log.sessions.sessions_with_secret(secret);
    if sessions.is_empty() || sessions.len() < 4 && rng.chance(200_000) {
        let open = SessionCommand::Open { secret, timeout, stores_results: true };
        return Op::Write(Command::Session(open));
    }
    let (attachment, last_sequence) = *rng.pick(&sessions);
    let command = match rng.weighted_index(&[14, 2, 1, 1, 1, 1]) {
        0 => {
            let sequence = (last_sequence + rng.below(2)).max(1);
            let first_unacked = last_sequence.saturating_sub(1).max(1);
            let seq = SessionSeq { attachment, sequence, first_unacked };
            return Op::Write(Command::Sequenced(seq, Box::new(random_command(rng))));
        }
        1 => return read(rng, Query::Session(attachment)),
        2 => return read(rng, Query::Sessions { after: None, limit: 100 }),
        3 => SessionCommand::End(attachment),
        4 => SessionCommand::Claim { attachment, secret },
        _ => {
            let max_attached_at = attachment.since;
            SessionCommand::Attach { session: attachment.session, secret, timeout, max_attached_at }
        }
    };
    Op::Write(Command::Session(command))
}

fn random_command(rng: &mut Rng) -> Command {
    let path = written_path(rng);
    match rng.weighted_index(&[5, 1, 3, 1, 5, 2]) {
        0 => Command::Set { path, value: random_value(rng) },
        1 => Command::Add { path, value: random_value(rng) },
        2 => Command::Delete { path, recursive: rng.chance(500_000) },
        3 => Command::Clear { path },
        4 => Command::Txn(Txn {
            checks: (0..rng.below(3)).map(|_| random_check(rng)).collect(),
            then: (0..rng.between(1, 3)).map(|_| random_step(rng)).collect(),
            otherwise: (0..rng.below(2)).map(|_| random_step(rng)).collect(),
        }),
        _ => {
            let step = Step::AddSequential {
                parent: parse_path(QUEUE_KEY),
                prefix: "n".to_owned(),
                value: random_value(rng),
                parents: ParentPolicy::Make,
                mode: CreateMode::Persistent,
            };
            Command::Txn(Txn { then: vec![step], ..Txn::default() })
        }
    }
}

fn random_check(rng: &mut Rng) -> Check {
    let expected = if rng.chance(500_000) { ExpectedState::Absent } else { ExpectedState::Present };
    Check { path: readable_path(rng), expected }
}

fn random_step(rng: &mut Rng) -> Step {
    let path = written_path(rng);
    let value = random_value(rng);
    let parents = if rng.chance(800_000) { ParentPolicy::Make } else { ParentPolicy::Need };
    match rng.weighted_index(&[1, 3, 3, 2, 1]) {
        0 => Step::Check(random_check(rng)),
        1 => Step::Get(readable_path(rng)),
        2 => Step::Set { path, value, parents },
        3 if parents == ParentPolicy::Make && rng.chance(400_000) => {
            Step::Add { path, value, parents, mode: CreateMode::Ephemeral }
        }
        3 => {
            let mode = *rng.pick(&[CreateMode::Persistent, CreateMode::TtlMillis(500)]);
            Step::Add { path, value, parents, mode }
        }
        _ => Step::Delete { path, recursive: rng.chance(500_000) },
    }
}

fn random_value(rng: &mut Rng) -> Payload {
    format!("u{}", rng.below(1_000_000)).into_bytes().into()
}

fn written_path(rng: &mut Rng) -> Path {
    parse_path(rng.pick::<&str>(&WRITTEN_KEYS))
}

fn readable_path(rng: &mut Rng) -> Path {
    if rng.chance(750_000) {
        written_path(rng)
    } else {
        parse_path(rng.pick::<&str>(&ONLY_READ_KEYS))
    }
}

fn parse_path(text: &str) -> Path {
    Path::parse(text).expect("plain segments")
}
