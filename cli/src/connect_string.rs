//! The addresses of servers of ZooKeeper's protocol: `HOST:PORT[,HOST:PORT][/chroot]`.

use zabkeeper_client::endpoint_list;

const DEFAULT_PORT: u16 = 2181;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ConnectString {
    pub(crate) hosts: Vec<String>,
    /// The node that stands for the root.
    pub(crate) chroot: String,
}

impl ConnectString {
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        // The error for a URL comes from `parse_host_list`.
        let chroot_start = text.find('/').filter(|_| !text.contains("://"));
        let (hosts, chroot) = chroot_start.map_or((text, "/"), |start| text.split_at(start));
        Ok(Self { hosts: parse_host_list(hosts)?, chroot: parse_node_path(chroot)? })
    }
}

/// Adds ZooKeeper's default port to the hosts that have none.
pub(crate) fn parse_host_list(text: &str) -> Result<Vec<String>, String> {
    let with_port = |host: &str| {
        let has_port = host.contains(':') && !host.ends_with(']');
        if has_port { host.to_owned() } else { format!("{host}:{DEFAULT_PORT}") }
    };
    let hosts = text.split(',').map(str::trim).filter(|host| !host.is_empty());
    let list = hosts.map(with_port).collect::<Vec<_>>().join(",");
    endpoint_list(&list).map_err(|error| error.to_string())
}

/// Returns the path with a leading slash, and without a trailing one.
pub(crate) fn parse_node_path(text: &str) -> Result<String, String> {
    if text == "/" {
        return Ok(text.to_owned());
    }
    let names = text.trim_prefix('/');
    let names = names.trim_suffix('/');
    if names.split('/').any(|name| matches!(name, "" | "." | "..")) {
        return Err(format!("'{text}' is not the path of a node; write it like /app/config"));
    }
    Ok(format!("/{names}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chroot_follows_the_last_host() {
        let parsed = ConnectString::parse("a,[::1]:8/app/x/").unwrap();
        assert_eq!(parsed.hosts, ["a:2181", "[::1]:8"]);
        assert_eq!(parsed.chroot, "/app/x");
        assert_eq!(ConnectString::parse("a:1").unwrap().chroot, "/");
        assert_eq!(ConnectString::parse("a:1/").unwrap().chroot, "/");
        for invalid in ["", "/app", "a:1//", "a:1/x//y", "a:1/..", "zk://a:1", "a:port"] {
            assert!(ConnectString::parse(invalid).is_err(), "{invalid}");
        }
    }
}
