//! Finds and signals the descendants of a process, through `/proc`.

use rustix::process::{Pid, Signal, getpid, kill_process};
use std::collections::HashMap;
use std::fs;

/// An entry of the process table.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Process {
    pub(super) pid: Pid,
    /// `None` if the parent is outside this PID namespace.
    parent: Option<Pid>,
    /// `None` if the leader of the group is outside this PID namespace.
    pub(super) group: Option<Pid>,
}

impl Process {
    /// A process that `/proc` may hide, because it has changed its user.
    pub(super) const fn without_proc_entry(pid: Pid, group: Option<Pid>) -> Self {
        Self { pid, parent: None, group }
    }

    /// Parses the content of `/proc/PID/stat`.
    fn parse(stat: &[u8]) -> Option<Self> {
        // The kernel can cut the program's name in the middle of a character.
        let stat = String::from_utf8_lossy(stat);
        let (pid, rest) = stat.split_once('(')?;
        // The program's name may contain parentheses, so it ends at the last closing one.
        let mut fields = rest.rsplit_once(')')?.1.split_whitespace().skip(1);
        let mut next_id = || fields.next()?.parse::<u32>().ok()?.try_into().ok();
        Some(Self {
            pid: Pid::from_raw(pid.trim().parse().ok()?)?,
            parent: Pid::from_raw(next_id()?),
            group: Pid::from_raw(next_id()?),
        })
    }

    /// Ignores errors, because the process may have just ended, or may belong to another user.
    pub(super) fn signal(&self, signal: Signal) {
        let _ = kill_process(self.pid, signal);
        // A suspended process handles the signal only when it continues.
        let _ = kill_process(self.pid, Signal::CONT);
    }

    pub(super) fn ignores(&self, signal: Signal) -> bool {
        let status = fs::read(format!("/proc/{}/status", self.pid)).unwrap_or_default();
        let ignored_mask = crate::signals::parse_ignored_mask(&String::from_utf8_lossy(&status));
        ignored_mask & (1 << (signal.as_raw() - 1)) != 0
    }
}

/// False if `/proc` is missing, or shows the ids of another PID namespace.
pub(super) fn is_proc_usable() -> bool {
    fs::read_link("/proc/self").is_ok_and(|id| id.as_os_str() == getpid().to_string().as_str())
}

/// The process group of this process. Unlike `getpgrp`, this also works if the group is outside
/// this PID namespace.
pub(super) fn current_group() -> Option<Pid> {
    Process::parse(&fs::read("/proc/self/stat").ok()?)?.group
}

/// The descendants of `root`, parents first, without the `excluded` ones and their descendants.
///
/// The list includes zombies, because a process whose first thread has ended looks like one. It may
/// lack processes that start, or get a new parent, while it is being read.
pub(super) fn descendants(root: Pid, excluded: &[Pid]) -> Vec<Process> {
    let mut children: HashMap<Option<Pid>, Vec<Process>> = HashMap::new();
    for entry in fs::read_dir("/proc").into_iter().flatten().flatten() {
        if entry.file_name().to_str().is_none_or(|name| name.parse::<u32>().is_err()) {
            continue;
        }
        // A process may end at any time, so ignore errors.
        let stat = fs::read(entry.path().join("stat")).unwrap_or_default();
        if let Some(process) = Process::parse(&stat) {
            children.entry(process.parent).or_default().push(process);
        }
    }
    let mut result = Vec::new();
    let mut parents = vec![root];
    while let Some(parent) = parents.pop() {
        for process in children.remove(&Some(parent)).into_iter().flatten() {
            if !excluded.contains(&process.pid) {
                parents.push(process.pid);
                result.push(process);
            }
        }
    }
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn proc_stat_is_parsed_for_any_name_and_state() {
        let pid = Pid::from_raw(7).unwrap();
        let parent = Pid::from_raw(5);
        let group = Pid::from_raw(6);
        for stat in [&b"7 (a) b (c) S 5 6 6 0 -1"[..], b"7 (a) Z 5 6 6", b"7 (\xc3) R 5 6 6"] {
            assert_eq!(Process::parse(stat), Some(Process { pid, parent, group }));
        }
        assert_eq!(Process::parse(b"7 (a) S 0 0 0").unwrap().group, None);
        assert_eq!(Process::parse(b"7 (a) X 0 -1 -1"), None);
        assert_eq!(Process::parse(b""), None);
    }
}
