//! Opens, attaches and ends sessions, and applies each numbered command exactly once.

use super::answers;
use super::command::Said;
use super::elements::{answer_key, of_session, session_key, sessions_from};
use super::judged::{KEPT_BYTES, KEPT_RESULT_BYTES, LARGEST_RESULT, cost_of_keeping};
use super::key::Key;
use super::node::Node;
use super::session::{
    Attachment, Author, Number, Session, SessionCommand, SessionError, SessionInfo,
};
use super::stat::CommandError;
use super::tree::Tree;
use super::txn::{Failed, Transacted};
use super::types::Answer;
use crate::replica::LoadError;
use crate::words::{Micros, Moment, Revision, SessionId};
use alloc::vec::Vec;

/// Maximum number of sessions in one answer.
const SESSIONS_PAGE: u32 = 10_000;

impl Tree {
    pub(super) fn session_command(&mut self, at: Moment, command: SessionCommand) -> Answer {
        Answer::Session(match command {
            SessionCommand::Open { secret, timeout, keeps } => {
                let since = at.revision;
                let fresh = Session { secret, timeout, since, keeps, last: 0, awaits: 1, kept: 0 };
                let id = SessionId::new(since.get());
                self.derived.attach(id, None, since);
                self.remember(at, id, &fresh);
                Ok(self.info(id, &fresh))
            }
            SessionCommand::Attach { session: id, secret, timeout, upto } => match self.session(id)
            {
                None => Err(SessionError::Gone),
                Some(session) if session.secret != secret => Err(SessionError::Denied),
                // Another client has attached the session. A delayed copy of this command must not
                // take the session away from that client.
                Some(session) if session.since > upto => Err(SessionError::Moved),
                Some(session) => {
                    let since = at.revision;
                    if session.timeout > timeout {
                        self.earlier_timeouts.record(id, since, Micros::millis(session.timeout));
                    }
                    let attached = Session { timeout, since, ..session };
                    self.derived.attach(id, Some(session.since), since);
                    self.remember(at, id, &attached);
                    Ok(self.info(id, &attached))
                }
            },
            SessionCommand::End(by) => self.attached(by).map(|session| {
                let info = self.info(by.session, &session);
                self.end(at, by.session, &session);
                info
            }),
        })
    }

    /// Applies a numbered command, unless it was applied before, or an earlier command is missing.
    pub(super) fn numbered(&mut self, at: Moment, number: Number, said: Said<'_>) -> Answer {
        let Number { by, sequence, awaits } = number;
        let mut session = match self.attached(by) {
            Ok(session) => session,
            Err(why) => return Answer::Session(Err(why)),
        };
        let again = sequence <= session.last;
        if planted!(DoAgain, again => false) {
            return self.tell_again(by.session, sequence);
        }
        let gap = sequence > session.last + 1;
        if planted!(AllowGaps, gap => false) {
            return Answer::Session(Err(SessionError::Gap));
        }
        self.forget_answers(by.session, &mut session, awaits);
        let room = KEPT_BYTES.saturating_sub(session.kept + KEPT_RESULT_BYTES);
        if session.keeps && room < LARGEST_RESULT {
            self.remember(at, by.session, &session);
            return Answer::Session(Err(SessionError::Full));
        }
        let room = if session.keeps { room } else { u64::MAX };
        let answer = self.carry_out(at, said, Some(Author { session: by.session, room }));
        if session.keeps && session.kept > 0 && is_too_large(&answer) {
            // The result might fit if no earlier results were stored. So the client can confirm
            // these results, and then send the command again.
            self.remember(at, by.session, &session);
            return Answer::Session(Err(SessionError::Full));
        }
        session.last = sequence;
        if session.keeps
            && let Some(bytes) = answers::encode(&answer)
        {
            session.kept += cost_of_keeping(&answer);
            self.write_apart(at, &answer_key(by.session, sequence), &bytes);
        }
        self.remember(at, by.session, &session);
        answer
    }

    /// The stored result of a command, with the revision at which the command was applied.
    fn kept_answer(&self, id: SessionId, sequence: u64) -> Option<(Revision, Answer)> {
        let kept = self.nodes.get(&answer_key(id, sequence));
        planted!(ForgetAnswers: kept = kept.filter(|it| it.stat().created > self.history.since()));
        let kept = kept?;
        answers::decode(kept.value()).ok().map(|answer| (kept.stat().created, answer))
    }

    /// Returns the stored result of a command that was applied before.
    fn tell_again(&mut self, id: SessionId, sequence: u64) -> Answer {
        match self.kept_answer(id, sequence) {
            Some((revision, answer)) => {
                self.original = Some(revision);
                answer
            }
            None => Answer::Session(Err(SessionError::Answered)),
        }
    }

    /// Returns the result of a numbered command if the command need not be logged. There are two
    /// such cases: the command was applied before, or it must fail because the previous command is
    /// missing.
    ///
    /// The previous command is not missing if its number is below `awaits`: the client has already
    /// received the result of that command, and this replica is only lagging behind.
    pub(super) fn recall_numbered(
        &self,
        Number { by, sequence, awaits }: Number,
        under_way: impl Fn(&(Attachment, u64)) -> bool,
    ) -> Option<(Revision, Answer)> {
        let session = self.attached(by).ok()?;
        planted!(DoAgain => return None);
        if sequence <= session.last {
            return self.kept_answer(by.session, sequence);
        }
        let before = sequence - 1;
        let follows = before <= session.last || before < awaits || under_way(&(by, before));
        (!follows).then(|| (self.newest(), Answer::Session(Err(SessionError::Gap))))
    }

    /// Deletes the results of all commands before the number `awaits`, since the client has
    /// received them.
    fn forget_answers(&mut self, id: SessionId, session: &mut Session, awaits: u64) {
        while session.kept > 0 && session.awaits < awaits {
            let key = answer_key(id, session.awaits);
            let bytes = self.nodes.get(&key).map_or(0, cost_of_kept);
            session.kept = session.kept.saturating_sub(bytes);
            self.remove(&key);
            session.awaits += 1;
        }
        session.awaits = session.awaits.max(awaits);
    }

    /// True if the session's stored results use more than half of [`KEPT_BYTES`], and the command
    /// does not confirm any of them.
    pub(super) fn keeps_much(&self, Number { by, awaits, .. }: Number) -> bool {
        let much = |session: Session| session.kept > KEPT_BYTES / 2 && session.awaits >= awaits;
        self.session(by.session).is_some_and(much)
    }

    /// Ends a session, and deletes its ephemeral keys and stored results.
    fn end(&mut self, at: Moment, id: SessionId, session: &Session) {
        let keys: Vec<Key> = self.derived.take_keys(id).into_iter().collect();
        planted!(KeepOneKey: keys = keys.into_iter().skip(1).collect::<Vec<Key>>());
        self.remove_all(at, &keys);
        let kept = answer_key(id, 0)..=answer_key(id, u64::MAX);
        let kept: Vec<Key> = self.nodes.range(kept).map(|(key, _)| key.clone()).collect();
        kept.iter().for_each(|key| self.remove(key));
        self.remove(&session_key(id));
        self.derived.detach(session.since);
        self.earlier_timeouts.remove(id);
    }

    /// Returns the session of an attachment. Fails if the session has ended, or was attached again.
    fn attached(&self, by: Attachment) -> Result<Session, SessionError> {
        match self.session(by.session) {
            None => Err(SessionError::Gone),
            Some(session) if planted!(IgnoreAttachment, session.since != by.since => false) => {
                Err(SessionError::Moved)
            }
            Some(session) => Ok(session),
        }
    }

    pub(super) fn session(&self, id: SessionId) -> Option<Session> {
        let remembered = self.nodes.get(&session_key(id))?;
        Some(
            Session::decode(remembered.value())
                .expect("a session was written, or checked when loaded"),
        )
    }

    fn remember(&mut self, at: Moment, id: SessionId, session: &Session) {
        self.write_apart(at, &session_key(id), &session.encode());
    }

    fn info(&self, id: SessionId, session: &Session) -> SessionInfo {
        let opened = self.nodes.get(&session_key(id)).map(|it| it.stat().created_at);
        SessionInfo {
            attachment: Attachment { session: id, since: session.since },
            opened_at: opened.unwrap_or_default(),
            timeout: session.timeout,
            last: session.last,
            keys: self.derived.count_of(id) as u64,
        }
    }

    /// Answers a client's query about its own session.
    pub(super) fn ask_session(&self, by: Attachment) -> Answer {
        Answer::Session(self.attached(by).map(|session| self.info(by.session, &session)))
    }

    /// Lists the sessions that were opened after the session `after`, in the order in which they
    /// were opened.
    pub(super) fn list_sessions(&self, after: Option<SessionId>, limit: u32) -> Answer {
        let first = SessionId::new(after.map_or(1, |after| after.get().saturating_add(1)));
        let limit = limit.min(SESSIONS_PAGE) as usize;
        let found = |(key, node): (&Key, &Node)| {
            let session = Session::decode(node.value()).ok()?;
            Some(self.info(of_session(key)?.0, &session))
        };
        let all = self.nodes.range(sessions_from(first));
        let mut sessions: Vec<SessionInfo> =
            all.filter_map(found).take(limit.saturating_add(1)).collect();
        let more = sessions.len() > limit;
        sessions.truncate(limit);
        Answer::Sessions { sessions, more }
    }
}

/// Number of bytes charged to a session for a stored result. Returns 0 for a malformed result, for
/// which [`check_answers`] returns an error.
fn cost_of_kept(result: &Node) -> u64 {
    answers::decode(result.value()).as_ref().map_or(0, cost_of_keeping)
}

/// True if a transaction was undone because the transaction or its result was too large.
fn is_too_large(answer: &Answer) -> bool {
    let too_large = |failed: &Failed| failed.why == CommandError::TooLarge;
    matches!(answer, Answer::Transacted(Transacted { steps: Err(failed), .. }) if too_large(failed))
}

/// Checks a loaded session. The stored results must have the recorded total size and valid sequence
/// numbers, and the session must not have been attached after the revision `newest`.
pub(super) fn check_answers(
    session: &Session,
    kept: &[(u64, &Node)],
    newest: Revision,
) -> Result<(), LoadError> {
    let bytes: u64 = kept.iter().map(|(_, answer)| cost_of_kept(answer)).sum();
    let expected = session.awaits..=session.last;
    if bytes != session.kept || kept.iter().any(|(number, _)| !expected.contains(number)) {
        return Err(LoadError::Inconsistent("a session has other answers than it says"));
    }
    if session.since > newest {
        return Err(LoadError::Inconsistent("a session was attached after the state's position"));
    }
    kept.iter().try_for_each(|(_, answer)| match answers::decode(answer.value()) {
        Ok(_) => Ok(()),
        Err(error) => Err(error.while_loading("an answer that is kept")),
    })
}
