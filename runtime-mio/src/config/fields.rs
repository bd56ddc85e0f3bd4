//! The names of the fields of a configuration file.

pub(super) const ROOT_FIELDS: [&str; 18] = [
    "Host",
    "Peer",
    "Join",
    "DataDir",
    "Storage",
    "RequestHosts",
    "AnonymousAccess",
    "AdminAddr",
    "AdminTokenFile",
    "AdminKeyApi",
    "AdminHostNames",
    "ZooKeeperAddr",
    "ZooKeeper",
    "Tls",
    "EarlyCommit",
    "Timeouts",
    "Limits",
    "History",
];

pub(super) const HOST_FIELDS: [&str; 5] =
    ["Id", "ElectionAddr", "MessageAddr", "RequestAddr", "ListenIp"];

pub(super) const PEER_FIELDS: [&str; 4] = ["Id", "ElectionAddr", "MessageAddr", "RequestAddr"];
