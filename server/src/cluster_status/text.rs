//! The status of a node in words, for people.

use zabkeeper_core::types::NodeId;
use zabkeeper_core::zab::{HealthIssue, Membership};

/// Describes a problem of a node in words.
pub fn describe_issue(issue: &HealthIssue, members: &Membership) -> String {
    let waiting_text = |missing: &[NodeId], if_none: &str| match missing {
        [] => if_none.to_owned(),
        missing => format!("waits for {}", members.format_nodes(missing)),
    };
    match issue {
        HealthIssue::Forming { missing } => {
            format!("forming: {}", waiting_text(missing, "all nodes are here"))
        }
        HealthIssue::NoLeader { missing } => {
            format!(
                "no leader: {}",
                waiting_text(missing, "all nodes are heard, the election goes on")
            )
        }
        HealthIssue::CatchingUp { leader } => format!("catching up with {leader}"),
        HealthIssue::Installing { leader, bytes, total, sealing } => {
            let progress = match total {
                _ if *sealing => format!("all {bytes} bytes are here, and are made durable"),
                Some(total) => format!("{bytes} of about {total} bytes are here"),
                None => format!("{bytes} bytes are here"),
            };
            format!("installing the state of {leader}: {progress}")
        }
        HealthIssue::TakingOver { missing } => {
            format!("taking over: {}", waiting_text(missing, "all nodes have joined"))
        }
        HealthIssue::Disk { unflushed } => {
            let seconds = unflushed.get() as f64 / 1e6;
            format!("slow disk: the oldest write that is not durable began {seconds:.1} s ago")
        }
        HealthIssue::Halted => "halted: its log says why".to_owned(),
        HealthIssue::DiskFull if members.application().is_some() => {
            "space is short on its disk: commands that may make the state grow are refused; free \
             space (its log says what is missing)"
                .to_owned()
        }
        HealthIssue::DiskFull => {
            "space is short on its disk: writes with a value are refused; delete keys, or free \
             space (its log says what is missing)"
                .to_owned()
        }
        HealthIssue::StateFull => {
            "the state has reached Limits.TreeBytes or Limits.TreeKeys: what makes it grow is \
             refused; delete keys (`zabkeeper du` shows the largest subtrees), or raise the limit \
             on all nodes"
                .to_owned()
        }
        HealthIssue::EnsembleFull => {
            "too few of the other nodes have room for more data: what makes the state grow is \
             refused"
                .to_owned()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    #[test]
    fn the_progress_of_a_snapshot_is_described() {
        let members = Membership::initial(BTreeMap::new());
        let describe = |bytes, total, sealing| {
            let leader = NodeId::new(3);
            describe_issue(&HealthIssue::Installing { leader, bytes, total, sealing }, &members)
        };
        let texts = [
            describe(10, Some(90), false),
            describe(10, None, false),
            describe(90, Some(90), true),
        ];
        assert_eq!(
            texts,
            [
                "installing the state of n3: 10 of about 90 bytes are here",
                "installing the state of n3: 10 bytes are here",
                "installing the state of n3: all 90 bytes are here, and are made durable",
            ]
        );
    }
}
