//! Determines the system's limits for this process.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::fs;
use std::path::Path;

/// Raises the soft limit for descriptors to the hard one. Returns the resulting limit, or `None` if
/// the number of descriptors is unlimited.
pub(super) fn raise_fd_limit() -> Option<usize> {
    let limit = getrlimit(Resource::Nofile);
    if limit.current != limit.maximum {
        let raised = Rlimit { current: limit.maximum, maximum: limit.maximum };
        // Ignore errors: if the limit cannot be raised, the old limit applies and is returned.
        let _ = setrlimit(Resource::Nofile, raised);
    }
    getrlimit(Resource::Nofile).current.map(|limit| usize::try_from(limit).unwrap_or(usize::MAX))
}

/// Descriptors reserved for the disk, for peers, and for clients that only ask for the status.
const RESERVED_FDS: usize = 272;

/// Maximum number of clients if the process may open `fd_limit` file descriptors. `configured` is
/// the configured maximum. If few descriptors are available, clients get half of them.
pub(super) fn max_clients(configured: usize, fd_limit: Option<usize>) -> usize {
    let unreserved = |total: usize| total - RESERVED_FDS.min(total / 2);
    configured.min(fd_limit.map_or(usize::MAX, unreserved)).max(1)
}

/// Bytes of memory that this process may use: the minimum of the machine's memory, the limits of
/// its control groups, and its own limits.
pub(super) fn memory_limit() -> Option<u64> {
    let rlimits = [Resource::As, Resource::Data].map(|resource| getrlimit(resource).current);
    let machine_memory =
        fs::read_to_string("/proc/meminfo").ok().and_then(|text| parse_mem_total(&text));
    let groups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let cgroup_limit = cgroup_memory_limit(&groups, |path| fs::read_to_string(path).ok());
    rlimits.into_iter().chain([machine_memory, cgroup_limit]).flatten().min()
}

/// Extracts the machine's memory in bytes from the text of `/proc/meminfo`.
fn parse_mem_total(text: &str) -> Option<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    let kib: u64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    kib.checked_mul(1024)
}

/// The lowest memory limit of the control groups in `/proc/self/cgroup` and of all groups above
/// them. `memory.high` counts as a limit, too, because the kernel severely slows down processes
/// that exceed it.
fn cgroup_memory_limit(text: &str, read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let limit_of = |line: &str| {
        let mut parts = line.splitn(3, ':');
        let (_, controllers, path) = (parts.next()?, parts.next()?, parts.next()?);
        let (root, files): (_, &[_]) = match controllers {
            "" => ("/sys/fs/cgroup", &["memory.max", "memory.high"]),
            list if list.split(',').any(|it| it == "memory") => {
                ("/sys/fs/cgroup/memory", &["memory.limit_in_bytes"])
            }
            _ => return None,
        };
        let own_group = Path::new(path.trim_start_matches('/'));
        // In a container, `own_group` may be a path on the host. The limits of the container's
        // group are then in the directory `root` itself.
        let groups = own_group.ancestors().map(|group| Path::new(root).join(group));
        let limits = groups.flat_map(|group| files.iter().map(move |file| group.join(file)));
        limits.filter_map(|path| read(&path)?.trim().parse::<u64>().ok()).min()
    };
    text.lines().filter_map(limit_of).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cgroup_limit_is_minimum_over_ancestors() {
        let read = |path: &Path| {
            let text = match path.to_str().unwrap() {
                "/sys/fs/cgroup/a/b/memory.max" => "max",
                "/sys/fs/cgroup/a/memory.max" => "100663296\n",
                "/sys/fs/cgroup/slow/memory.max" => "100663296\n",
                "/sys/fs/cgroup/slow/memory.high" => "50331648\n",
                "/sys/fs/cgroup/memory/a/memory.limit_in_bytes" => "9223372036854771712",
                _ => return None,
            };
            Some(text.to_owned())
        };
        assert_eq!(cgroup_memory_limit("0::/a/b\n", read), Some(96 << 20));
        assert_eq!(
            cgroup_memory_limit("4:cpu,memory:/a\n3:pids:/x\n", read),
            Some(9223372036854771712)
        );
        assert_eq!(cgroup_memory_limit("0::/slow\n", read), Some(48 << 20));
        assert_eq!(cgroup_memory_limit("0::/c\n", read), None);
        assert_eq!(parse_mem_total("MemFree: 7 kB\nMemTotal:       2048 kB\n"), Some(2 << 20));
    }

    #[test]
    fn client_limit_leaves_reserved_descriptors() {
        assert_eq!(max_clients(4096, None), 4096);
        assert_eq!(max_clients(4096, Some(1_000_000)), 4096);
        assert_eq!(max_clients(4096, Some(1024)), 752);
        assert_eq!(max_clients(4096, Some(64)), 32);
        assert_eq!(max_clients(8, Some(1024)), 8);
    }

    #[test]
    fn system_limits_can_be_read() {
        assert!(memory_limit().is_some_and(|bytes| bytes > 1 << 20));
        assert!(raise_fd_limit().is_none_or(|limit| limit > 16));
    }
}
