//! The subcommands. Each has its arguments next to it; their doc comments are the text of `--help`.

pub(crate) mod access;
pub(crate) mod admin;
pub(crate) mod backup;
pub(crate) mod bench;
pub(crate) mod certs;
pub(crate) mod dev;
pub(crate) mod export;
pub(crate) mod generate;
pub(crate) mod history;
pub(crate) mod import;
pub(crate) mod kv;
pub(crate) mod leader;
pub(crate) mod load;
pub(crate) mod lock;
pub(crate) mod member;
pub(crate) mod repl;
pub(crate) mod server;
pub(crate) mod session;
pub(crate) mod status;
pub(crate) mod txn;
pub(crate) mod undelete;
pub(crate) mod upgrade;
pub(crate) mod watch;
pub(crate) mod zookeeper;
