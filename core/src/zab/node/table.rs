//! Dispatches events to the current role, after updating the state that all roles share. Roles
//! ignore events that do not concern them.

use super::admission;
use super::gate::{self, Vouched};
use super::role::Role;
use crate::words::ConnId;
use crate::zab::cx::{Cx, Next};
use crate::zab::error::{CloseReason, HaltReason, PeerFault};
use crate::zab::event::{Action, Event};
use crate::zab::message::{FollowerInfo, Message, Stance, Vote};
use crate::zab::note::Note;

impl Role {
    /// Handles one event in the current role.
    pub(super) fn on_event(&mut self, cx: &mut Cx<'_>, event: Event) -> Next {
        match event {
            Event::Tick => self.on_tick(cx),
            Event::Notified(vote) => self.on_vote(cx, vote),
            Event::Accepted(conn) => {
                cx.s.strangers.insert(conn, cx.now.at);
                Next::Stay
            }
            Event::Connected { conn, to } => {
                match self {
                    Self::Looking(looking) => looking.on_connected(cx, conn, to),
                    Self::Following(following) => following.on_connected(cx, conn, to),
                    Self::Claiming(_) | Self::Reigning(_) | Self::Halted => {
                        cx.close(conn, CloseReason::RoleChange);
                    }
                }
                Next::Stay
            }
            Event::ConnectFailed(to) => {
                match self {
                    Self::Following(following) => following.on_connect_failed(cx, to),
                    Self::Looking(_) | Self::Claiming(_) | Self::Reigning(_) | Self::Halted => {}
                }
                Next::Stay
            }
            Event::ConnectRefused(to) => match self {
                Self::Following(following) => following.on_refused(cx, to),
                Self::Looking(_) | Self::Claiming(_) | Self::Reigning(_) | Self::Halted => {
                    Next::Stay
                }
            },
            Event::Denied(by) => {
                match self {
                    Self::Looking(looking) => looking.on_denied(cx, by),
                    Self::Following(_) | Self::Claiming(_) | Self::Reigning(_) | Self::Halted => {}
                }
                Next::Stay
            }
            Event::Redirected(members) => {
                match self {
                    Self::Looking(looking) => looking.on_redirected(cx, members),
                    Self::Following(_) | Self::Claiming(_) | Self::Reigning(_) | Self::Halted => {}
                }
                Next::Stay
            }
            Event::Received { conn, msg } => self.on_received(cx, conn, msg),
            Event::Heard(conn) => {
                match self {
                    Self::Following(following) => following.on_heard(cx, conn),
                    Self::Claiming(claiming) => claiming.on_heard(cx, conn),
                    Self::Reigning(reigning) => reigning.on_heard(cx, conn),
                    Self::Looking(_) | Self::Halted => {}
                }
                Next::Stay
            }
            Event::Closed(conn) => self.on_closed(cx, conn),
            Event::Persisted(upto) => {
                cx.completed(upto);
                match self {
                    Self::Looking(looking) => looking.on_persisted(cx),
                    Self::Following(following) => {
                        following.on_duties(cx);
                        Next::Stay
                    }
                    Self::Claiming(claiming) => claiming.on_duties(cx),
                    Self::Reigning(reigning) => reigning.on_duties(cx),
                    Self::Halted => Next::Stay,
                }
            }
            Event::Checkpointed(upto) => {
                cx.checkpointed(upto, self.pin());
                self.state_store_gets_on(cx)
            }
            Event::SpaceShort(short) => {
                cx.s.disk_short = short;
                // If disk space is short, begin the next checkpoint at once: only a checkpoint
                // frees the space of deleted data.
                cx.checkpoint_if_due();
                Next::Stay
            }
            Event::StateProgress(bytes) => {
                cx.s.compaction.wrote(bytes, cx.now.at);
                self.state_store_gets_on(cx)
            }
            Event::Staged { stage, parts } => {
                match self {
                    Self::Following(following) => following.on_staged(cx, stage, parts),
                    Self::Looking(_) | Self::Claiming(_) | Self::Reigning(_) | Self::Halted => {
                        cx.parked_staged(stage, parts);
                    }
                }
                Next::Stay
            }
            Event::Sealed(stage) => {
                match self {
                    Self::Following(following) => following.on_sealed(cx, stage),
                    Self::Looking(_) | Self::Claiming(_) | Self::Reigning(_) | Self::Halted => {
                        cx.parked_sealed(stage);
                    }
                }
                Next::Stay
            }
            Event::SnapshotVerified { stage, good } => match self {
                Self::Following(following) => following.on_verified(cx, stage, good),
                Self::Looking(_) | Self::Claiming(_) | Self::Reigning(_) | Self::Halted => {
                    cx.parked_verified(stage, good);
                    Next::Stay
                }
            },
            Event::LogRead { conn, from, entries } => {
                cx.s.ledger.answered(cx.now.at);
                match self {
                    Self::Reigning(reigning) => reigning.on_log_read(cx, conn, from, entries),
                    Self::Looking(_) | Self::Following(_) | Self::Claiming(_) | Self::Halted => {}
                }
                Next::Stay
            }
            Event::SnapshotOpened { conn, digest, bytes } => {
                match self {
                    Self::Reigning(reigning) => {
                        reigning.on_snapshot_opened(cx, conn, digest, bytes)
                    }
                    Self::Looking(_) | Self::Following(_) | Self::Claiming(_) | Self::Halted => {}
                }
                Next::Stay
            }
            Event::SnapshotRead { conn, items, last } => {
                match self {
                    Self::Reigning(reigning) => reigning.on_snapshot_read(cx, conn, &items, last),
                    Self::Looking(_) | Self::Following(_) | Self::Claiming(_) | Self::Halted => {}
                }
                Next::Stay
            }
            Event::StorageFailed => {
                planted!(IgnoreStorageFailure, Next::Halt(HaltReason::Storage) => Next::Stay)
            }
            Event::Submit(submissions) => {
                admission::submit(cx, submissions, self.is_idle(cx));
                self.serve(cx)
            }
            Event::Propose(commands) => match self {
                Self::Reigning(reigning) => reigning.propose_commands(cx, commands),
                Self::Looking(_) | Self::Following(_) | Self::Claiming(_) | Self::Halted => {
                    Next::Stay
                }
            },
            Event::TransferLeadership(to) => match self {
                Self::Reigning(reigning) => reigning.transfer_leadership(cx, to),
                Self::Looking(_) | Self::Following(_) | Self::Claiming(_) | Self::Halted => {
                    Next::Stay
                }
            },
            Event::Administer(request) => match self {
                Self::Reigning(reigning) => reigning.administer(cx, &request),
                Self::Looking(_) | Self::Following(_) | Self::Claiming(_) | Self::Halted => {
                    Next::Stay
                }
            },
            Event::Read(reads) => {
                admission::read(cx, reads, self.is_idle(cx));
                self.serve(cx)
            }
            Event::Await(reads) => {
                admission::wait(cx, reads);
                Next::Stay
            }
            Event::Forget(tickets) => {
                cx.s.requests.forget(&tickets);
                Next::Stay
            }
        }
    }

    fn on_tick(&mut self, cx: &mut Cx<'_>) -> Next {
        if cx.s.choked_at().is_some_and(|at| at <= cx.now.at) {
            return Next::Halt(HaltReason::StateStoreStalled);
        }
        cx.s.requests.expire(cx.now.at, cx.s.serving, cx.s.cfg.timeouts.disk, cx.out);
        cx.drop_old_parked();
        cx.settle();
        // During an election, do not let the disk remove old log entries: if this node leads again,
        // its followers may need them.
        if cx.s.disk_short && !matches!(self, Self::Looking(_) | Self::Claiming(_)) {
            // Usually, the disk learns after each checkpoint which entries the followers need. But
            // without new entries there is no checkpoint, so tell the disk here, too.
            cx.keep_log(self.pin());
        }
        gate::close_mute(cx);
        match self {
            Self::Looking(looking) => looking.on_tick(cx),
            Self::Following(following) => following.on_tick(cx),
            Self::Claiming(claiming) => claiming.on_tick(cx),
            Self::Reigning(reigning) => reigning.on_tick(cx),
            Self::Halted => Next::Stay,
        }
    }

    fn on_vote(&mut self, cx: &mut Cx<'_>, vote: Vote) -> Next {
        let names_newer = gate::names_newer_members(cx, &vote);
        if let Self::Looking(looking) = self
            && names_newer
        {
            looking.on_denied(cx, vote.from);
        }
        let Some(Vouched { old, worth }) = gate::vouch(cx, &vote) else {
            planted!(RemovedNodeDeposesLeader => if matches!(self, Self::Reigning(_)) {
                return cx.yield_to_removed(&vote);
            });
            return Next::Stay;
        };
        let next = match self {
            Self::Looking(_) if old => return Next::Stay,
            Self::Looking(looking) if names_newer => {
                // If the sender also looks for a leader, it sends the new membership to this node,
                // but only after this node has answered the sender's challenge.
                looking.answer_challenge(cx, &vote, worth);
                return Next::Stay;
            }
            Self::Looking(looking) => return looking.on_vote(cx, vote, worth),
            _ if vote.stance != Stance::Looking => return Next::Stay,
            Self::Claiming(claiming) if worth.counts() => claiming.on_looking(cx, &vote),
            Self::Reigning(reigning) if worth.counts() => reigning.on_looking(cx, &vote),
            Self::Following(_) | Self::Claiming(_) | Self::Reigning(_) | Self::Halted => Next::Stay,
        };
        if next == Next::Stay && cx.may_answer(vote.from) {
            self.answer(cx, &vote);
        }
        next
    }

    /// Replies to a node that looks for a leader. The reply names the leader that this node
    /// follows, or this node if it leads.
    fn answer(&self, cx: &mut Cx<'_>, vote: &Vote) {
        let (to, asked) = (vote.from, vote.stamp.asks);
        let vote = match self {
            Self::Following(following) => following.ballot(cx, vote),
            Self::Claiming(claiming) => claiming.ballot(cx, to, asked),
            Self::Reigning(reigning) => reigning.ballot(cx, to, asked),
            Self::Looking(_) | Self::Halted => return,
        };
        cx.out.push(Action::Notify { to, vote });
    }

    fn on_received(&mut self, cx: &mut Cx<'_>, conn: ConnId, msg: Message) -> Next {
        if cx.s.strangers.remove(&conn).is_some() {
            let Message::FollowerInfo(info) = msg else {
                gate::expel(cx, conn, PeerFault::Unexpected("a message before FOLLOWER-INFO"));
                return Next::Stay;
            };
            return self.on_follower_info(cx, conn, info);
        }
        if !self.holds(conn) {
            cx.note(Note::StaleConn(conn));
            return Next::Stay;
        }
        match self {
            Self::Looking(looking) if looking.asks(conn) => looking.on_answer(cx, conn, msg),
            Self::Looking(looking) => {
                looking.early.remove(&conn);
                gate::expel(cx, conn, PeerFault::Unexpected("a message before LEADER-INFO"));
                Next::Stay
            }
            Self::Following(following) => following.on_message(cx, msg),
            Self::Claiming(claiming) => claiming.on_message(cx, conn, msg),
            Self::Reigning(reigning) => reigning.on_message(cx, conn, msg),
            Self::Halted => Next::Stay,
        }
    }

    fn on_follower_info(&mut self, cx: &mut Cx<'_>, conn: ConnId, info: FollowerInfo) -> Next {
        let Some(newcomer) = gate::let_in(cx, conn, info) else { return Next::Stay };
        match self {
            Self::Looking(looking) => {
                looking.on_newcomer(cx, conn, newcomer);
                Next::Stay
            }
            Self::Claiming(claiming) => claiming.on_newcomer(cx, conn, newcomer),
            Self::Reigning(reigning) => reigning.on_newcomer(cx, conn, newcomer),
            Self::Following(_) | Self::Halted => {
                gate::redirect(cx, conn, &newcomer);
                Next::Stay
            }
        }
    }

    fn on_closed(&mut self, cx: &mut Cx<'_>, conn: ConnId) -> Next {
        if cx.s.strangers.remove(&conn).is_some() {
            return Next::Stay;
        }
        match self {
            Self::Looking(looking) => looking.on_closed(conn),
            Self::Following(following) => return following.on_closed(cx, conn),
            Self::Claiming(claiming) => claiming.on_closed(cx, conn),
            Self::Reigning(reigning) => return reigning.on_closed(cx, conn),
            Self::Halted => {}
        }
        Next::Stay
    }

    fn state_store_gets_on(&mut self, cx: &mut Cx<'_>) -> Next {
        match self {
            Self::Following(following) => following.gets_on(cx),
            Self::Looking(_) | Self::Claiming(_) | Self::Reigning(_) | Self::Halted => {}
        }
        Next::Stay
    }

    /// True if client requests are refused at once, because this node has no leader and its disk
    /// hangs.
    fn is_idle(&self, cx: &Cx<'_>) -> bool {
        matches!(self, Self::Looking(_)) && cx.s.disk_hangs(cx.now.at)
    }

    /// Proposes waiting writes, or forwards them to the leader, as far as flow control allows.
    pub(super) fn pass_writes(&mut self, cx: &mut Cx<'_>) -> Next {
        match self {
            Self::Following(following) => {
                following.pass_writes(cx);
                Next::Stay
            }
            Self::Reigning(reigning) => reigning.propose_what_fits(cx),
            Self::Looking(_) | Self::Claiming(_) | Self::Halted => Next::Stay,
        }
    }

    /// Processes waiting client requests. A leader handles them itself, and a follower sends them
    /// to its leader. Without a leader, they keep waiting.
    fn serve(&mut self, cx: &mut Cx<'_>) -> Next {
        match self {
            Self::Following(following) => {
                following.pass_on(cx);
                Next::Stay
            }
            Self::Reigning(reigning) => reigning.serve(cx),
            Self::Looking(_) | Self::Claiming(_) | Self::Halted => Next::Stay,
        }
    }
}
