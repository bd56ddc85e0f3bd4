//! `certs replace-ca`. Each of its two steps can be repeated after an interruption.

use super::args::ReplaceArgs;
use super::renew::{IssuedDir, find_issued_dirs};
use super::report::Report;
use crate::certs_dir::CertsDir;
use crate::exit::{Failure, OTHER_FAILURE, REFUSED, ignore_broken_pipe};
use crate::options::ConnectOptions;
use std::path::Path;
use std::time::Duration;
use zabkeeper_client::{Client, ClientError, Operations, Options, Tls};
use zabkeeper_core::types::NodeId;
use zabkeeper_core::zab::Status;
use zabkeeper_runtime_mio::admin_client::AdminClient;
use zabkeeper_server::certs::{Authority, Validity};
use zabkeeper_tree::api::AccessName;

/// Lifetime of the certificate with which the nodes are checked. Their clocks may be ahead.
const CHECK_CERTIFICATE_LIFETIME: Duration = Duration::from_hours(1);
const FORCE_HINT: &str =
    "--force skips this check, but nodes with an old certificate are then refused";

fn open_dirs(
    base: &CertsDir,
    args: &ReplaceArgs,
    authority: &Authority,
) -> Result<Vec<IssuedDir>, Failure> {
    IssuedDir::open_all(&[find_issued_dirs(base)?, args.dirs.clone()].concat(), authority)
}

pub(super) fn start(base: &CertsDir, args: &ReplaceArgs) -> Result<(), Failure> {
    let _lock = base.lock();
    let mut authority = base.load()?;
    let dirs = open_dirs(base, args, &authority)?;
    if !authority.is_replacing() {
        let validity = args.valid_for.map_or_else(Validity::authority, Validity::from_now);
        authority = authority.start_replacement(validity)?;
    }
    base.save(&authority)?;
    let report = Report(args.connect.output);
    ignore_broken_pipe(report_saved(base, &authority, report))?;
    for dir in dirs {
        if dir.is_from_previous_ca(&authority) {
            dir.renew(&authority, None, report)?;
        } else {
            dir.update_ca_file(&authority, report)?;
        }
    }
    Ok(report.advice(&format!(
        "Both CAs are trusted now. Keep a copy of the new ca.key.\n\
         Copy each directory to its node or client, in any order. No restart is needed.\n\
         Clients with a token need {} too. Then run:\n  \
         zabkeeper certs replace-ca --finish{} --endpoints HOST:PORT",
        base.ca_file().display(),
        base.option()
    ))?)
}

pub(super) fn finish(base: &CertsDir, args: &ReplaceArgs) -> Result<(), Failure> {
    let _lock = base.lock();
    let mut authority = base.load()?;
    if !authority.is_replacing() {
        let text = "only one CA is trusted, so there is nothing to finish; `zabkeeper certs \
                    replace-ca` begins a replacement";
        return Err(Failure::new(REFUSED, text));
    }
    let dirs = open_dirs(base, args, &authority)?;
    if let Some(dir) = dirs.iter().find(|dir| dir.is_from_previous_ca(&authority)) {
        let dir = dir.path.display();
        return Err(Failure::new(
            REFUSED,
            format_args!(
                "{dir} still has a certificate of the old CA; run `zabkeeper certs renew {dir}{}`, \
                 and distribute its files",
                base.option()
            ),
        ));
    }
    let temp_dir = tempfile::tempdir_in(base.authority_dir()).map_err(|error| {
        let dir = base.authority_dir();
        Failure::new(OTHER_FAILURE, format_args!("cannot write to {}: {error}", dir.display()))
    })?;
    let trusting_both = temporary_admin(&authority, &temp_dir.path().join("both"))?;
    authority.finish_replacement();
    if !args.force {
        let trusting_new = temporary_admin(&authority, &temp_dir.path().join("new"))?;
        check_members(&args.connect, trusting_both, &trusting_new)?;
    }
    let report = Report(args.connect.output);
    for dir in dirs {
        dir.update_ca_file(&authority, report)?;
        dir.remove_cross_certificate(report)?;
    }
    base.save(&authority)?;
    report_saved(base, &authority, report)?;
    Ok(report.advice(
        "Copy ca.crt and node.crt to all nodes, and ca.crt to all clients, in any order. The keys are unchanged.\n\
         Each trusts the old CA until it has the new ca.crt. Clients that still have a certificate of the\n\
         old CA, or only the old ca.crt, fail once the nodes have both files.",
    )?)
}

fn report_saved(base: &CertsDir, authority: &Authority, report: Report) -> Result<(), Failure> {
    report.authority(&base.key_file(), authority)?;
    Ok(report.ca_file(&base.ca_file())?)
}

fn temporary_admin(authority: &Authority, dir: &Path) -> Result<Tls, Failure> {
    let validity = Validity::from_now(CHECK_CERTIFICATE_LIFETIME);
    authority.issue_client(AccessName::ADMIN, validity)?.write(dir)?;
    Tls::from_dir(dir).map_err(Failure::usage)
}

/// Fails unless every member trusts the new CA, and presents a certificate of it.
fn check_members(
    connect: &ConnectOptions,
    trusting_both: Tls,
    trusting_new: &Tls,
) -> Result<(), Failure> {
    let mut admin = AdminClient::new(connect.endpoints()?, connect.timeout).with_tls(trusting_both);
    let leader = admin.leader().map_err(|error| {
        let message = format!("cannot check the nodes: {error}; name them with --endpoints");
        Failure::new(Failure::from(error).code, format_args!("{message}. {FORCE_HINT}"))
    })?;
    let mut problems = Vec::new();
    for &node in leader.membership.members().keys() {
        let address = client_address(&leader, node);
        let options = Options::from_endpoints(vec![address.to_owned()]);
        let options = options.timeout(connect.timeout).fail_fast().tls(trusting_new.clone());
        let reason = match Client::open(options).and_then(|mut client| client.status()) {
            Ok(status) if status.node == node => continue,
            Ok(status) => format!("{address}: {} answers there", status.node),
            Err(ClientError::Unreachable(failed) | ClientError::Tls(failed)) => failed.to_string(),
            Err(error) => error.to_string(),
        };
        problems.push(format!("{node} ({reason})"));
    }
    if problems.is_empty() {
        return Ok(());
    }
    Err(Failure::new(
        REFUSED,
        format_args!(
            "nothing was changed, because these nodes lack the new ca.crt, or present no certificate of the new CA: {}. \
             Copy the new files to them, and wait until they reload them. {FORCE_HINT}",
            problems.join(", ")
        ),
    ))
}

/// The members' list may lack a client address, which the leader then knows from the connection.
fn client_address(leader: &Status, node: NodeId) -> &str {
    let recorded = leader.membership.members().get(&node).map_or("", |it| it.client_addr());
    let follower = leader.followers.iter().find(|follower| follower.node == node);
    match follower {
        _ if !recorded.is_empty() => recorded,
        Some(follower) => &follower.client_addr,
        None if node == leader.node => &leader.leader_addr,
        None => "",
    }
}
