//! Tests that run the program. They are compiled into one binary, because linking takes a long
//! time.

#[path = "../cli_support/mod.rs"]
mod cli_support;

mod admin_http;
mod admin_port;
mod backup;
mod bench;
mod client;
mod console;
mod dev;
mod docs;
mod early_commit;
mod export;
mod fair_lock;
mod generate;
mod habits;
mod http;
mod incidents;
mod input;
mod lock;
mod lock_job;
mod old_copies;
mod recover;
mod replace;
mod script;
mod security;
mod server;
#[path = "../support/mod.rs"]
mod support;
mod usage;
mod watch;
mod zookeeper;
#[path = "../../../server/tests/server/zookeeper_client.rs"]
mod zookeeper_client;
