//! The subcommands. Each has its arguments next to it; their doc comments are the text of `--help`.

mod kv;
pub(crate) mod generate;
pub(crate) mod status;
pub(crate) mod session;
pub(crate) mod import;
pub(crate) mod export;
pub(crate) mod bench;
pub(crate) mod dev;
pub(crate) mod member;
pub(crate) mod lock;
pub(crate) mod server;
pub(crate) mod backup;
pub(crate) mod watch;
pub(crate) mod repl;
pub(crate) mod txn;

