//! Compares the data of a member with that of the listed servers, before its node starts.

use super::{Action, Phase, Startup, Successor};
use crate::server_lines::advice;
use crate::server_lines::effect::Effect;
use crate::server_lines::inventory::{Inventory, LogSummary, Standing, to_txid};
use crate::server_lines::newer_data::{ListedLogs, must_suspend, suspending_voters};
use crate::server_lines::poller::PollResults;
use crate::server_lines::report::Stage;
use crate::server_lines::stored::UNCONFIRMED_FILE;
use crate::server_lines::survey::{Answer, Survey};
use crate::server_lines::verdict::{Obstacle, Verdict, judge};
use serde_json::json;
use std::time::Duration;

impl Startup {
    pub(super) fn ask_servers(&mut self, deadline: Duration, survey: &Survey) {
        let Some(logs) = self.compare_logs(survey) else { return self.start(survey) };
        let has_leader = logs.same_ensemble.iter().any(|server| server.answer.leads());
        let has_all = self.servers.others().all(|(_, line)| survey.at_line(line).is_some());
        if self.successor.is_some()
            || logs.serving_rival(&self.servers).is_some()
            || self.leads_without_writes()
        {
            self.begin_waiting();
            self.actions.extend([Action::ReadInventory, Action::ListenWithIdentity]);
            self.phase = Phase::ReadingData;
        } else if has_leader || has_all || self.now >= deadline {
            self.start(survey);
        } else {
            self.poll(Phase::AskingServers(deadline));
        }
    }

    /// True if a listed voter serves another ensemble, but does not know this machine's address yet.
    pub(super) fn is_refused_by_rival(&self, results: &PollResults) -> bool {
        let own = self.dir.member.as_ref().and_then(|member| member.members.cluster());
        let voters =
            self.servers.other_voters().filter_map(|(_, line)| results.get(&line.request_addr()));
        let mut replies = voters.flat_map(|result| &result.probe_replies);
        replies.any(|reply| reply.serving && reply.cluster != own)
    }

    fn compare_logs<'a>(&mut self, survey: &'a Survey) -> Option<ListedLogs<'a>> {
        let member = self.dir.member.as_ref()?;
        let logs = ListedLogs::find(member.log?, self.report(Stage::Starting), survey);
        logs.update(member.node, &mut self.result.required_log);
        // Neither a restart of the successor nor an edit of its lines undoes the replacement.
        let earlier = self.successor.take().filter(|Successor { id, point, has_majority }| {
            let has_data =
                |answer: &Answer| answer.log().is_some_and(|log| log.cluster == point.cluster);
            let answer = self.servers.lines.get(id).and_then(|line| survey.at_line(line));
            answer.is_none_or(has_data)
                && (logs.gives_way_to(point, *has_majority) || !logs.is_up())
        });
        // A rival may have been restored from another source. `judge` decides for a sole voter.
        let own_source = self.dir.restore.as_ref().and_then(|point| point.source_cluster);
        let rival = logs
            .serving_rival(&self.servers)
            .filter(|rival| !member.is_sole_voter() && own_source != Some(rival.log.cluster));
        let current = logs.successor().or(rival).and_then(|server| {
            let point = server.answer.report.restore.clone()?;
            let has_majority = server.serves_with_majority_without(self.servers.own_id);
            Some(Successor { id: server.id, point, has_majority })
        });
        self.successor = current.or(earlier);
        Some(logs)
    }

    pub(super) fn maybe_suspend_restore(&mut self, results: &PollResults) {
        let has_run = self.has_restore_run();
        if let (Some(member), Some(point)) = (&mut self.dir.member, &self.dir.restore)
            && member.is_sole_voter()
            && !member.is_unconfirmed
            && must_suspend(point, has_run, &self.servers, results)
        {
            member.is_unconfirmed = true;
            self.emit(Effect::WriteFile(UNCONFIRMED_FILE, json!(null)));
        }
    }

    /// A suspended node would take in empty servers that the other ensemble needs. So it runs only
    /// if they suffice for a majority.
    fn is_suspended_without_majority(&self, own: &Inventory, survey: &Survey) -> bool {
        let may_join = |answer: &Answer| {
            answer.report.stage == Stage::Joining
                || answer.log().is_none_or(|log| log.cluster == own.cluster)
        };
        let joining =
            self.servers.others().filter(|(_, line)| survey.at_line(line).is_some_and(may_join));
        let ids = joining.map(|(id, _)| id).chain([self.servers.own_id]);
        self.dir.restore.is_some()
            && own.is_sole_voter()
            && self.dir.member.as_ref().is_some_and(|member| member.is_unconfirmed)
            && !self.servers.is_majority(ids)
    }

    /// A backup replaces only an ensemble that is lost, however many empty servers could join it. A
    /// voter that is silent or has no leader may soon serve again, so it proves no loss.
    pub(super) fn update_serving_sources(&mut self, results: &PollResults, survey: &Survey) {
        let (Some(member), Some(point)) = (&self.dir.member, &self.dir.restore) else { return };
        if !member.is_sole_voter() || !member.is_unconfirmed {
            return;
        }
        let answer_of = |id: &u32| survey.at_line(self.servers.lines.get(id)?);
        let has_other_data =
            |answer: &Answer| answer.log().map(|log| log.cluster) != point.source_cluster;
        // An operator who empties one of these voters may leave the others without a leader for good.
        if self.serving_sources.iter().filter_map(answer_of).any(has_other_data) {
            self.serving_sources.retain(|id| answer_of(id).is_none());
        }
        self.serving_sources.extend(suspending_voters(point, true, &self.servers, results));
    }

    /// A sole voter needs no election, so it must not start at all if it lacks committed entries.
    fn leads_without_writes(&self) -> bool {
        let Some(member) = &self.dir.member else { return false };
        let is_behind = |log: LogSummary| to_txid(log.last) < self.result.required_log.committed;
        member.is_sole_voter() && member.log.is_some_and(is_behind)
    }

    pub(super) fn has_restore_run(&self) -> bool {
        let (Some(member), Some(restore)) = (&self.dir.member, &self.dir.restore) else {
            return false;
        };
        // The command itself has used the epoch after that of the source.
        member.log.is_some_and(|log| log.epoch.saturating_sub(1) > restore.source_epoch)
    }

    pub(super) fn compare_data(&mut self, survey: &Survey) {
        let (Some(own), Some(logs)) = (self.inputs.inventory, self.compare_logs(survey)) else {
            return self.start(survey);
        };
        let may_join = logs.successor().is_some_and(|server| logs.may_join(&server.answer.report));
        // The data that this ensemble replaces is no obstacle, as long as nobody serves it.
        let mut rivals = survey.clone();
        if own.standing == Standing::Recorded && logs.prevails() {
            rivals
                .answers
                .retain(|_, answer| answer.log().is_none_or(|log| log.cluster == own.cluster));
        }
        let verdict = match judge(&own, &self.servers, &rivals) {
            _ if may_join => Verdict::Join,
            Verdict::Run if logs.serving_rival(&self.servers).is_some() => {
                Verdict::Wait(Obstacle::OtherEnsemble)
            }
            verdict => verdict,
        };
        let serving_source = self.serving_sources.first().copied();
        let reason = match (verdict, &self.successor) {
            (Verdict::Join, _) => return self.ask_for_admission(survey),
            (_, Some(successor)) => {
                let mut text = advice::describe_replacement(successor.id, &self.paths);
                text.extend(advice::describe_minority_recovery(
                    &own,
                    &self.servers,
                    survey,
                    &self.paths,
                ));
                text
            }
            _ if serving_source.is_some() || self.is_suspended_without_majority(&own, survey) => {
                advice::describe_suspension(
                    &own,
                    serving_source,
                    &self.servers,
                    survey,
                    &self.paths,
                )
            }
            (Verdict::Run, _) if !self.leads_without_writes() => return self.start(survey),
            (Verdict::Run, _) => {
                advice::describe_missing_writes(self.result.required_log.server_id)
            }
            (Verdict::Wait(obstacle), _) => {
                let mut text = advice::describe_obstacle(&obstacle, &own, &self.servers, survey);
                if obstacle == Obstacle::OtherEnsemble && !text.is_empty() {
                    text += &format!(
                        ". If you do not need this server's data, stop it, and run {}",
                        self.paths.move_command()
                    );
                }
                // With `0.0.0.0`, the host may come from a server that had older lines.
                if self.new_host.is_some() {
                    text.extend(advice::describe_other_host(&self.servers, survey));
                }
                text
            }
        };
        self.wait(Stage::Starting, (survey.is_complete && !reason.is_empty()).then_some(reason));
    }
}
