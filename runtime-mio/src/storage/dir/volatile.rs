//! Detects file systems that lose everything in a power cut.

use std::fs;
use std::path::Path;

/// The reason why a power cut would erase the data in `dir`. `None` if no such reason is known.
pub(crate) fn volatility_reason(dir: &Path) -> Option<&'static str> {
    let mounts = fs::read_to_string("/proc/self/mountinfo").ok()?;
    volatility_from_mounts(&mounts, &fs::canonicalize(dir).ok()?)
}

/// Like [`volatility_reason`], but takes the text of `/proc/self/mountinfo`. Of the mount points
/// that contain `dir`, the deepest one counts. If several file systems are mounted there, the last
/// one hides the others.
fn volatility_from_mounts(mounts: &str, dir: &Path) -> Option<&'static str> {
    let mounts = mounts.lines().filter_map(|line| {
        let (mount, file_system) = line.split_once(" - ")?;
        let mount_point = mount.split(' ').nth(4)?.replace("\\040", " ");
        let depth = Path::new(&mount_point).components().count();
        dir.starts_with(&mount_point).then_some((depth, file_system))
    });
    let (_, file_system) = mounts.max_by_key(|(depth, _)| *depth)?;
    let mut fields = file_system.split(' ');
    let kind = fields.next()?;
    let options = fields.nth(1).unwrap_or_default();
    match kind {
        "tmpfs" | "ramfs" => Some("it is on a tmpfs, which is in memory"),
        "overlay" if options.split(',').any(|option| option == "volatile") => {
            Some("it is on an overlay that is mounted `volatile`")
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn innermost_latest_mount_determines_volatility() {
        let mounts = "\
22 1 8:1 / / rw,relatime shared:1 - ext4 /dev/sda1 rw
30 22 0:26 / /run rw,nosuid - tmpfs tmpfs rw,size=100k
31 30 8:2 / /run/a\\040disk rw - xfs /dev/sda2 rw
32 22 0:27 / /merged rw - overlay overlay rw,lowerdir=/l,upperdir=/u,workdir=/w,volatile
33 22 0:28 / /plain rw - tmpfs tmpfs rw
34 22 0:29 / /plain rw - overlay overlay rw,lowerdir=/l,upperdir=/u,workdir=/w
";
        let is_volatile = |dir: &str| volatility_from_mounts(mounts, Path::new(dir)).is_some();
        for (dir, expected) in [
            ("/var/lib/zabkeeper", false),
            ("/run/zabkeeper", true),
            ("/running", false),
            ("/run/a disk/n1", false),
            ("/merged/n1", true),
            ("/plain/n1", false),
        ] {
            assert_eq!(is_volatile(dir), expected, "{dir}");
        }
    }
}
