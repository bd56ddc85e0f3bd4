//! Determines how much memory this process uses, and how much it may use.

use rustix::process::{Resource, getrlimit};
use std::fs;
use std::path::Path;

/// Limits all client connections together to 1/`CLIENT_MEMORY_DIVISOR` of the memory, and the
/// watches of ZooKeeper's clients to the same amount.
const CLIENT_MEMORY_DIVISOR: u64 = 8;

/// The most memory that the buffers of clients may have, and likewise their watches. `None` if the
/// size of the memory is unknown.
pub fn client_share_bytes() -> Option<usize> {
    Some(usize::try_from(memory_limit_bytes()? / CLIENT_MEMORY_DIVISOR).unwrap_or(usize::MAX))
}

/// The default of a budget for clients, which a node's start lowers to the share. It exceeds the
/// share by one byte, so that a program which assigns exactly the share counts as setting it. The
/// released fields are plain numbers, so nothing else can show such an assignment.
pub fn default_budget_bytes(min_bytes: usize) -> usize {
    client_share_bytes().unwrap_or(0).saturating_add(1).max(min_bytes)
}

/// Bytes of memory that this process may use: the minimum of the machine's memory, the limits of
/// its control groups, and its own limits.
pub fn memory_limit_bytes() -> Option<u64> {
    let rlimits = [Resource::As, Resource::Data].map(|resource| getrlimit(resource).current);
    let machine_memory =
        fs::read_to_string("/proc/meminfo").ok().and_then(|text| parse_mem_total(&text));
    let groups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let cgroup_limit = cgroup_memory_limit(&groups, |file| {
        read_cgroup_limit(file, |path| fs::read_to_string(path).ok())
    });
    rlimits.into_iter().chain([machine_memory, cgroup_limit]).flatten().min()
}

/// Bytes of memory that this process can take without taking them from other processes.
pub fn available_memory_bytes() -> Option<u64> {
    let read = |path: &Path| fs::read_to_string(path).ok();
    let of_machine =
        read("/proc/meminfo".as_ref()).and_then(|it| parse_kib_field(&it, "MemAvailable:"));
    let groups = read("/proc/self/cgroup".as_ref()).unwrap_or_default();
    let of_groups = cgroup_memory_limit(&groups, |file| unused_cgroup_bytes(file, read));
    [memory_limit_bytes(), of_machine, of_groups].into_iter().flatten().min()
}

/// The lines of `memory.stat`, in versions 2 and 1 of control groups, with memory that the kernel
/// cannot free on demand. `shmem` includes the files in a tmpfs.
const USED_MEMORY_FIELDS: [&str; 8] = [
    "anon",
    "shmem",
    "kernel_stack",
    "pagetables",
    "slab_unreclaimable",
    "sock",
    "total_rss",
    "total_shmem",
];

/// A container sees no group above its own. Version 1 of control groups still reports their lowest
/// limit in `memory.stat`, and version 2 does not.
fn read_cgroup_limit(limit_file: &Path, read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let own = read(limit_file).and_then(|text| text.trim().parse().ok());
    let stat = read(&limit_file.with_file_name("memory.stat")).unwrap_or_default();
    let inherited =
        stat.lines().find_map(|line| line.strip_prefix("hierarchical_memory_limit ")?.parse().ok());
    own.into_iter().chain(inherited).min()
}

/// The page cache counts as unused, because the kernel frees it on demand.
fn unused_cgroup_bytes(limit_file: &Path, read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let limit = read_cgroup_limit(limit_file, &read)?;
    let stat = read(&limit_file.with_file_name("memory.stat"))?;
    let mut used_bytes = 0_u64;
    for (name, bytes) in stat.lines().filter_map(|line| line.split_once(' ')) {
        // Version 1 has `shmem` too, but its `total_shmem` includes that.
        let is_repeated = name == "shmem" && stat.contains("total_shmem ");
        if USED_MEMORY_FIELDS.contains(&name) && !is_repeated {
            used_bytes = used_bytes.saturating_add(bytes.parse().ok()?);
        }
    }
    Some(limit.saturating_sub(used_bytes))
}

/// Bytes of memory that this process uses, without its program file.
pub fn used_memory_bytes() -> Option<u64> {
    parse_kib_field(&fs::read_to_string("/proc/self/status").ok()?, "RssAnon:")
}

/// Extracts the machine's memory in bytes from the text of `/proc/meminfo`.
fn parse_mem_total(text: &str) -> Option<u64> {
    parse_kib_field(text, "MemTotal:")
}

fn parse_kib_field(text: &str, label: &str) -> Option<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix(label))?;
    let kib: u64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    kib.checked_mul(1024)
}

/// The lowest memory limit of the control groups in `/proc/self/cgroup` and of all groups above
/// them. `memory.high` counts as a limit, too, because the kernel severely slows down processes
/// that exceed it.
fn cgroup_memory_limit(text: &str, read_limit: impl Fn(&Path) -> Option<u64>) -> Option<u64> {
    let limit_of = |line: &str| {
        let mut parts = line.splitn(3, ':');
        let _hierarchy_id = parts.next()?;
        let controllers = parts.next()?;
        let path = parts.next()?;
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
        limits.filter_map(|path| read_limit(&path)).min()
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
        let read = |file: &Path| read_cgroup_limit(file, read);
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
    fn limit_of_a_hidden_parent_group_counts() {
        for (own, inherited, limit) in [(u64::MAX, 512, 512), (256, 512, 256)] {
            let read = |path: &Path| match path.to_str().unwrap() {
                "/sys/fs/cgroup/memory/memory.limit_in_bytes" => Some(format!("{own}\n")),
                "/sys/fs/cgroup/memory/memory.stat" => Some(format!(
                    "hierarchical_memory_limit {inherited}\nhierarchical_memsw_limit 1\ntotal_rss 6\n"
                )),
                _ => None,
            };
            let groups = "4:memory:/ecs/task/container\n";
            let found = cgroup_memory_limit(groups, |file| read_cgroup_limit(file, read));
            assert_eq!(found, Some(limit));
            let unused = cgroup_memory_limit(groups, |file| unused_cgroup_bytes(file, read));
            assert_eq!(unused, Some(limit - 6));
        }
    }

    #[test]
    fn other_processes_of_a_cgroup_reduce_its_unused_memory() {
        for stat in [
            "anon 30\nfile 60\n",
            "rss 5\ntotal_cache 60\ntotal_rss 30\n",
            "anon 10\nfile 60\nshmem 15\nshmem_thp 9\nsock 5\n",
            "shmem 5\ntotal_rss 10\ntotal_shmem 20\n",
        ] {
            let read = |path: &Path| {
                Some(if path.ends_with("memory.stat") { stat } else { "100\n" }.into())
            };
            assert_eq!(unused_cgroup_bytes("a/memory.max".as_ref(), read), Some(70));
        }
    }
}
