//! Invariants of sessions. SessionExactlyOnce (24): each command of a session takes effect once and
//! in order. In addition, a session must not end too early, and the entry that ends a session must
//! delete its keys. The checks do not use the session code of the store.

use super::{Check, ensure};
use std::collections::{BTreeMap, BTreeSet};
use zabkeeper_core::replica::App;
use zabkeeper_core::store::{
    Answer, Command, Effect, Found, Number, Owner, Path, Query, Secret, SessionCommand,
    SessionError, Stat, Stepped, Transacted, Tree,
};
use zabkeeper_core::words::{Revision, SessionId, Txid};
use zabkeeper_core::zab::Entry;

/// A clock may run fast by up to 1/`DRIFT` of the elapsed time, see
/// [`Options::drift_ppm`](crate::run::options::Options).
const DRIFT: u64 = 20;

/// Recorded state of all sessions.
#[derive(Clone, Debug, Default)]
pub struct Sessions {
    open: BTreeMap<SessionId, Open>,
    /// For each open session, the time before which it must not end.
    lives: BTreeMap<SessionId, u64>,
    /// Time at which each command that opens, attaches or ends a session was first proposed.
    asked: BTreeMap<Txid, u64>,
    /// Time at which the end of each session was proposed.
    ended: BTreeMap<SessionId, u64>,
    /// Answer to each command of a session, by session and sequence number of the command.
    done: BTreeMap<(SessionId, u64), Answer>,
    /// Numbers that occur in generated key names, by the parent key and the revision that created
    /// the parent.
    named: BTreeMap<(Path, Revision), BTreeSet<String>>,
}

#[derive(Clone, Copy, Debug)]
struct Open {
    secret: Secret,
    since: Revision,
    last: u64,
    /// Lowest sequence number of a command whose answer the client may still await.
    awaits: u64,
    /// Earliest time at which a leader may end the session for lack of keepalives.
    expires: u64,
    /// Longest timeout that the session has had, in milliseconds.
    timeout_millis: u64,
}

/// Applied entry and its results.
#[allow(missing_docs, reason = "the names describe the fields")]
pub struct Applied<'a> {
    pub entry: &'a Entry,
    /// Answer to the command in the entry.
    pub answer: &'a Answer,
    pub effects: &'a [Effect],
    /// State of the tree after the entry was applied.
    pub tree: &'a Tree,
}

impl Sessions {
    /// Records the time until which a client relies on its session. Checks that the session has not
    /// ended earlier.
    pub fn lives(&mut self, session: SessionId, until: u64) -> Check {
        let known = self.lives.entry(session).or_default();
        *known = until.max(*known);
        match self.ended.get(&session) {
            Some(ended) => outlived(session, *ended, until),
            None => Ok(()),
        }
    }

    /// The open sessions, each with its longest timeout in milliseconds.
    pub fn timeouts(&self) -> impl Iterator<Item = (SessionId, u64)> {
        self.open.iter().map(|(id, open)| (*id, open.timeout_millis))
    }

    /// Records the proposal of a command that opens, attaches or ends a session.
    pub fn proposed(&mut self, at: Txid, now: u64) {
        self.asked.entry(at).or_insert(now);
    }

    /// Checks a committed command.
    pub fn apply(&mut self, command: &Command, did: &Applied<'_>) -> Check {
        match command {
            Command::Session(command) => self.about(*command, did),
            Command::Numbered(number, command) => self.numbered(*number, command, did),
            Command::Reap { .. } => Ok(()),
            command => self.carried_out(command, did),
        }
    }

    fn about(&mut self, command: SessionCommand, did: &Applied<'_>) -> Check {
        let at = did.entry.revision;
        let Answer::Session(answer) = did.answer else {
            return wrong("a command about a session is answered by the session", did);
        };
        let asked = self.asked.get(&did.entry.txid).copied().unwrap_or_default();
        match command {
            SessionCommand::Open { secret, timeout, .. } => {
                let id = SessionId::new(at.get());
                // A leader whose clock runs fast may end the session early, by up to `1 / DRIFT` of
                // the timeout. This does not harm clients, because their leases are even shorter.
                let timeout_millis = timeout;
                let timeout = timeout * 1000;
                let expires = asked + timeout - timeout / DRIFT;
                self.open.insert(
                    id,
                    Open { secret, since: at, last: 0, awaits: 1, expires, timeout_millis },
                );
                expect(answer.map(|info| info.attachment.session), Ok(id), did)
            }
            SessionCommand::Attach { session: id, secret, upto, timeout } => {
                let Some(open) = self.open.get_mut(&id) else {
                    return expect(answer.map(|_| ()), Err(SessionError::Gone), did);
                };
                // A client may still hold a session of an earlier ensemble. A session of this
                // ensemble may have the same id but a different secret.
                if open.secret != secret {
                    return expect(answer.map(|_| ()), Err(SessionError::Denied), did);
                }
                if open.since > upto {
                    return expect(answer.map(|_| ()), Err(SessionError::Moved), did);
                }
                open.since = at;
                open.timeout_millis = timeout.max(open.timeout_millis);
                expect(answer.map(|info| info.attachment.since), Ok(at), did)
            }
            SessionCommand::End(by) => match self.open.get(&by.session).copied() {
                None => expect(answer.map(|_| ()), Err(SessionError::Gone), did),
                Some(open) if open.since != by.since => {
                    expect(answer.map(|_| ()), Err(SessionError::Moved), did)
                }
                Some(open) => {
                    self.open.remove(&by.session);
                    expect(answer.map(|_| ()), Ok(()), did)?;
                    self.ended.insert(by.session, asked);
                    let until = self.lives.remove(&by.session).unwrap_or_default();
                    outlived(by.session, asked, until)?;
                    // A node submits the end of a session whose id no client has received. Only the
                    // leader's own proposals, which have no origin, must wait for the timeout.
                    if did.entry.origin.is_none() {
                        outlived(by.session, asked, open.expires)?;
                    }
                    leaves_nothing(by.session, did)
                }
            },
        }
    }

    fn numbered(&mut self, number: Number, command: &Command, did: &Applied<'_>) -> Check {
        let id = number.by.session;
        let refused = match self.open.get_mut(&id) {
            None => Some(SessionError::Gone),
            Some(open) if open.since != number.by.since => Some(SessionError::Moved),
            Some(open) if number.sequence > open.last + 1 => Some(SessionError::Gap),
            Some(open) if number.sequence <= open.last => {
                let first = self.done.get(&(id, number.sequence));
                let forgotten = Answer::Session(Err(SessionError::Answered));
                ensure!(
                    did.effects.is_empty()
                        && (*did.answer == forgotten
                            || first.is_some_and(|it| same(it, did.answer))),
                    "SessionExactlyOnce (24)",
                    "{number:?} was answered {first:?}, and now did {:?}: {:?}",
                    did.effects,
                    did.answer
                );
                ensure!(
                    number.sequence < open.awaits || *did.answer != forgotten,
                    "SessionExactlyOnce (24)",
                    "the answer to {number:?} is forgotten, though its client awaits it"
                );
                return Ok(());
            }
            // The session has too many stored answers. The client may send the command again, with
            // the same sequence number.
            Some(_) if *did.answer == Answer::Session(Err(SessionError::Full)) => {
                Some(SessionError::Full)
            }
            Some(open) => {
                open.last += 1;
                open.awaits = open.awaits.max(number.awaits);
                None
            }
        };
        if let Some(why) = refused {
            ensure!(
                did.effects.is_empty() && *did.answer == Answer::Session(Err(why)),
                "SessionExactlyOnce (24)",
                "{number:?} should be refused as {why:?}, and did {:?}: {:?}",
                did.effects,
                did.answer
            );
            return Ok(());
        }
        self.done.insert((id, number.sequence), did.answer.clone());
        self.carried_out(command, did)
    }

    /// Checks that a command that changes the tree is carried out completely or not at all.
    fn carried_out(&mut self, command: &Command, did: &Applied<'_>) -> Check {
        let failed = match did.answer {
            Answer::Written(outcome) => {
                outcome.is_err() && !matches!(command, Command::Clear { .. })
            }
            Answer::Transacted(done) => done.steps.is_err(),
            _ => return wrong("a command of the tree has an outcome", did),
        };
        ensure!(
            !failed || did.effects.is_empty(),
            "all or nothing",
            "{command:?} led to {:?}, and changed {:?}",
            did.answer,
            did.effects
        );
        let Answer::Transacted(Transacted { steps: Ok(steps), .. }) = did.answer else {
            return Ok(());
        };
        for step in steps {
            if let Stepped::Named(path, _) = step {
                self.name_is_new(path, did)?;
            }
        }
        Ok(())
    }

    /// Checks that numbers in generated names only increase, even after deletions.
    fn name_is_new(&mut self, path: &Path, did: &Applied<'_>) -> Check {
        let above = path.parent().unwrap_or_default();
        let Some(Found { stat: Stat { created, .. }, .. }) = found(did.tree, &above) else {
            return Ok(());
        };
        // A generated name consists of a prefix and a number of ten digits. The prefix can end with
        // digits as well, so exactly the last ten are compared.
        let name = path.name();
        let digits = name.get(name.len().saturating_sub(10)..).unwrap_or(name).to_owned();
        let names = self.named.entry((above, created)).or_default();
        ensure!(
            names.last().is_none_or(|last| *last < digits),
            "numbers in names rise",
            "{path} comes after {names:?}"
        );
        names.insert(digits);
        Ok(())
    }
}

fn found(tree: &Tree, path: &Path) -> Option<Found> {
    match tree.query(&Query::Get { path: path.clone() }) {
        Answer::Node(found) => found,
        _ => None,
    }
}

/// Checks that a session did not end while its client could still rely on it.
fn outlived(id: SessionId, ended: u64, until: u64) -> Check {
    ensure!(
        ended >= until,
        "a session ends after its time",
        "{id} ends {ended}, and its client holds that it lives until {until}"
    );
    Ok(())
}

/// Checks that no key of an ended session is left.
fn leaves_nothing(id: SessionId, did: &Applied<'_>) -> Check {
    let query = Query::List {
        path: Path::root(),
        recursive: true,
        after: None,
        limit: u32::MAX,
        values: false,
    };
    let Answer::List(Some(page)) = did.tree.query(&query) else { return Ok(()) };
    let left = page.nodes.iter().find(|found| found.stat.owner == Owner::Session(id));
    ensure!(left.is_none(), "what ends with a session ends with it", "{id} left {left:?}");
    Ok(())
}

/// True if two answers to a command are equal. Ignores the values that a transaction has read,
/// because the store omits them when it repeats an answer.
pub(crate) fn same(first: &Answer, again: &Answer) -> bool {
    let bare = |answer: &Answer| {
        let mut answer = answer.clone();
        if let Answer::Transacted(Transacted { steps: Ok(steps), .. }) = &mut answer {
            for step in steps {
                if let Stepped::Got(Some(found)) = step {
                    found.value = None;
                }
            }
        }
        answer
    };
    first == again || bare(first) == bare(again)
}

fn wrong(rule: &'static str, did: &Applied<'_>) -> Check {
    ensure!(false, rule, "{:?} led to {:?}", did.entry, did.answer);
    Ok(())
}

fn expect<T: PartialEq + std::fmt::Debug>(
    got: Result<T, SessionError>,
    expected: Result<T, SessionError>,
    did: &Applied<'_>,
) -> Check {
    ensure!(
        got == expected,
        "sessions are what was said of them",
        "{:?} led to {got:?}, not to {expected:?}",
        did.entry
    );
    Ok(())
}
