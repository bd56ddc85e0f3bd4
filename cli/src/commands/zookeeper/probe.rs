//! `zookeeper probe`: writes and reads a node, as a client does.

use super::remote::{RemoteArgs, Session};
use crate::connect_string::ConnectString;
use crate::exit::{Failure, OTHER_FAILURE};
use crate::output::excerpt;
use clap::Args;
use std::io::{self, Write};
use zabkeeper_tree::api::ZkError;
use zabkeeper_zookeeper::client::{Create, CreateFlags, Request, Response};

const NO_NODE: i32 = ZkError::NoNode.code();

#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  zabkeeper zookeeper probe zk1:2181
  zabkeeper zookeeper probe zk1:2281/app --tls-ca ca.crt --sasl-file login.txt

The node is ephemeral, so it disappears when the command ends. The exit code is 0 if it was written
and read.")]
pub(super) struct ProbeArgs {
    /// HOST:PORT,HOST:PORT... with an optional /CHROOT, below which the node is created
    #[arg(value_parser = ConnectString::parse)]
    servers: ConnectString,
    #[command(flatten)]
    remote: RemoteArgs,
}

pub(super) fn run(args: &ProbeArgs) -> Result<(), Failure> {
    let mut session = Session::open(&args.servers.hosts, &args.remote.load()?)?;
    let name = format!("zabkeeper-probe-{:016x}", rand::random::<u64>());
    let path = format!("{}/{name}", args.servers.chroot.trim_end_matches('/'));
    let data = Some(name.into_bytes());

    let create = Create::new(&path, data.clone(), CreateFlags::Ephemeral);
    if let Response::Error(code) = session.call(&Request::Create(create))? {
        let remedy = if code == NO_NODE {
            "name a chroot that exists"
        } else {
            "check that the server has room for data, and whether it requires credentials \
             (--sasl-file, --digest-file or --tls-cert)"
        };
        let name =
            ZkError::from_code(code).map(|error| format!(" ({error:?})")).unwrap_or_default();
        let text = format!("cannot create {}: error {code}{name}; {remedy}", excerpt(&path));
        return Err(Failure::new(OTHER_FAILURE, text));
    }
    let read = session.call(&Request::GetData { path: path.clone(), watch: false })?;
    if !matches!(read, Response::Data(found, _) if found == data) {
        let text = format!("cannot read back what was written to {}", excerpt(&path));
        return Err(Failure::new(OTHER_FAILURE, text));
    }
    Ok(writeln!(io::stdout(), "wrote and read {path}")?)
}
