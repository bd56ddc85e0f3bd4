//! Decides whether a server answers `imok` before its node runs.

use super::{Action, Content, Startup};
use crate::published::Readiness;
use crate::server_lines::effect::Effect;
use crate::server_lines::poller::{PollResult, PollResults};
use crate::server_lines::readiness::replaces_voter;
use crate::server_lines::report::server_name;
use crate::server_lines::survey::{Answer, Survey};
use std::time::Duration;
use zabkeeper_core::types::Incarnation;
use zabkeeper_core::zab::{Probe, SenderRecord};

/// The network of a new machine may come up late. So an empty server that misses another voter
/// concludes only after this time that it is the first one. Common liveness probes allow for that.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(10);

impl Startup {
    pub(super) fn update_readiness(&mut self, results: &PollResults, survey: &Survey) {
        let probed = results.iter().filter_map(|result| self.judge_probes(result));
        let news = replaces_voter(survey, &self.servers, self.directory()).or(probed.max());
        self.replaces_voter = news.or(self.replaces_voter);
        if self.content == Content::Empty && news.is_some() {
            // Otherwise, an empty ZooKeeper server could elect one that lacks writes after `revert`.
            self.actions.push_back(Action::CreateFence);
            self.content = Content::Outdated;
        }
        let is_ready = self.replaces_voter.map(|replaces| !replaces);
        match is_ready.or_else(|| self.is_ready_without_ensemble(results, survey)) {
            Some(true) => self.emit(Effect::SetReadiness(Readiness::Ready)),
            Some(false) => self.emit(Effect::SetReadiness(Readiness::NotReady)),
            None => {}
        }
    }

    /// The readiness while no member has answered. `None` if it is too early to say.
    fn is_ready_without_ensemble(&self, results: &PollResults, survey: &Survey) -> Option<bool> {
        let voters = self.servers.other_voters().map(|(_, line)| results.get(&line.request_addr()));
        let voters: Vec<_> = voters.collect::<Option<_>>()?;
        if !self.is_lost_voter() {
            return Some(true);
        }
        // A member that is starting has no inventory, and does not show the members yet.
        let is_final =
            |answer: &Answer| answer.report.log.is_none() || answer.inventory().is_some();
        let has_all_answers =
            voters.iter().all(|result| result.answer.as_ref().is_some_and(is_final));
        let is_first = has_all_answers || self.now >= SILENCE_TIMEOUT;
        let is_refused = results.iter().any(|result| result.is_refused);
        survey.is_complete.then_some(is_first && !self.is_outdated() && !is_refused)
    }

    /// Members accept only listed hosts at their native port, and learn a new IP address with a
    /// delay. Until then, a probe shows whether they have a member with this name or address.
    pub(crate) fn probes(&self) -> Vec<Probe> {
        let second = match self.servers.own_line().filter(|line| line.host.is_some()) {
            Some(line) => Some(line.addr(line.election_port)),
            // This shows whether the members have names at all, which they lack in release 0.4.0.
            None => self.servers.other_voters().next().map(|(id, _)| server_name(id)),
        };
        let incarnation = self.directory().unwrap_or(Incarnation::new(0));
        let senders = [server_name(self.servers.own_id)].into_iter().chain(second);

        senders.map(|election_addr| Probe { election_addr, incarnation }).collect()
    }

    /// Whether the replies to the probes show that this server takes the place of a voter.
    fn judge_probes(&self, result: &PollResult) -> Option<bool> {
        if result.is_unlisted {
            // No member has this host, and none will accept it before a rollout has reached them.
            return Some(false);
        }
        let [by_name, second] = result.probe_replies.as_slice() else { return None };
        by_name.cluster?;
        let record = match (by_name.sender, second.sender) {
            (SenderRecord::Unknown, record) if self.servers.own_line()?.host.is_some() => record,
            (SenderRecord::Unknown, SenderRecord::Unknown) => return None,
            (record, _) => record,
        };
        Some(match record {
            // A probe cannot tell whom an admitted directory replaces, so the last result stays.
            SenderRecord::SameDisk => self.replaces_voter.unwrap_or(self.is_lost_voter()),
            record => record == SenderRecord::OtherDisk && self.is_voter(),
        })
    }

    /// True if the server is listed as a voter, and has nothing to take over.
    fn is_lost_voter(&self) -> bool {
        self.content != Content::Data && self.is_voter()
    }
}
