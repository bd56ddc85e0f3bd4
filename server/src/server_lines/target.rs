//! Finds the lines on which the voters agree, and the member that belongs to each line.

use super::record::Names;
use super::record::Record;
use super::report::{Lines, ServerLine, ServerList};
use super::survey::Survey;
use std::collections::BTreeSet;
use zabkeeper_core::zab::Status;
use zabkeeper_core::zab::{Member, Membership};

type NamingRule<'a> = &'a dyn Fn(&Member) -> Option<u32>;

/// The lines that a majority of the voters runs with. The files of other nodes count for nothing.
pub(super) fn find_target(
    members: &Membership,
    recorded: Option<&Lines>,
    survey: &Survey,
) -> Option<Lines> {
    let voters = members.members().iter().filter(|(node, _)| members.is_voter(**node));
    let files = voters.filter_map(|(_, it)| Some((it, &survey.of_member(it)?.report.servers)));
    // A node that runs from JSON has no lines.
    let files: Vec<_> = files.filter(|(_, file)| !file.lines.is_empty()).collect();
    let has_majority = |lines: &Lines| {
        let agrees = |(voter, file): &&(&Member, &ServerList)| {
            differing_lines(file, lines, |line| survey.finds(voter, &line.request_addr()))
                .is_empty()
        };
        files.iter().filter(agrees).count() >= members.quorum_size()
    };
    // A server may not know the host at which the others reach it, so try the hosts of all files.
    let variants = files.iter().flat_map(|(_, file)| {
        files.iter().filter_map(|(_, other)| {
            let mut lines = file.lines.clone();
            lines.get_mut(&file.own_id)?.host.clone_from(&other.lines.get(&file.own_id)?.host);
            Some(lines)
        })
    });
    let recorded = recorded.filter(|lines| lines.values().all(|line| line.host.is_some()));
    recorded.cloned().into_iter().chain(variants).find(has_majority)
}

/// The numbers of the lines in which a server's file differs from `lines`. Its own line may have
/// another host, such as `0.0.0.0`, if `is_reached` holds for the one in `lines`.
pub(super) fn differing_lines(
    file: &ServerList,
    lines: &Lines,
    is_reached: impl Fn(&ServerLine) -> bool,
) -> BTreeSet<u32> {
    let differs = |id: &u32| match (file.lines.get(id), lines.get(id)) {
        (Some(own), Some(line)) if *id == file.own_id && is_reached(line) => {
            ServerLine { host: line.host.clone(), ..*own } != *line
        }
        (own, line) => own != line,
    };
    file.lines.keys().chain(lines.keys()).copied().filter(differs).collect()
}

/// Gives each name to at most one member, by the best evidence there is.
pub(super) fn assign_names(members: &Membership, lines: &Lines, survey: &Survey) -> Names {
    let myid = |member: &Member| {
        let file = &survey.of_member(member)?.report.servers;
        file.own_line().map(|_| file.own_id)
    };
    let answers_at_its_line = |member: &Member| {
        myid(member)
            .filter(|id| lines.get(id).is_some_and(|it| survey.finds(member, &it.request_addr())))
    };
    let has_listed_name = |member: &Member| member.server_id().filter(|id| lines.contains_key(id));
    let has_listed_address = |member: &Member| {
        let mut lines = lines.iter();
        lines.find(|(_, it)| it.has_quorum_addr_of(member)).map(|(id, _)| *id)
    };
    let rules: [NamingRule<'_>; 5] =
        [&answers_at_its_line, &has_listed_name, &has_listed_address, &Member::server_id, &myid];
    let mut names = Names::new();
    for rule in rules {
        for (node, member) in members.members() {
            if let Some(id) = rule(member).filter(|id| names.values().all(|taken| taken != id)) {
                names.entry(*node).or_insert(id);
            }
        }
    }
    names
}

pub(super) fn has_unrecorded_lines(servers: &ServerList, status: &Status) -> bool {
    let record = Record::read(&status.membership);
    record.is_some_and(|record| !differing_lines(servers, &record.lines, |_| true).is_empty())
}
