//! What happens before a change is requested: finding the new nodes, and asking about a likely
//! mistake.

use crate::exit::{Failure, NOT_EXECUTED};
use crate::options::ConnectOptions;
use crate::output;
use std::io::{self, IsTerminal};
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use zabkeeper_core::zab::{ChangeStep, Membership, Status};
use zabkeeper_runtime_mio::admin_client::{AdminClient, ChangeIntent};

/// A name server, such as that of Kubernetes, may return a replaced machine's address for 30 s.
const NAME_CACHE_TIMEOUT: Duration = Duration::from_secs(35);

/// Like [`AdminClient::plan_change`]. Unless the user has set a time limit, waits until the host
/// name of a new node must have its new address.
pub(super) fn plan_change(
    admin: &AdminClient,
    connect: &ConnectOptions,
    members: &Membership,
    intents: &[ChangeIntent],
) -> Result<Vec<ChangeStep>, Failure> {
    let has_name = intents.iter().any(|intent| match intent {
        ChangeIntent::Add(addr, _) | ChangeIntent::Replace(_, addr) => {
            addr.parse::<SocketAddr>().is_err()
        }
        _ => false,
    });
    let started_at = Instant::now();
    loop {
        let attempt_at = Instant::now();
        let error = match admin.plan_change(members, intents) {
            Ok(steps) => return Ok(steps),
            Err(error) => error,
        };
        // An attempt lasts until its timeout only if a new node does not answer.
        let may_be_cached = has_name && attempt_at.elapsed() >= connect.timeout;
        if !may_be_cached
            || connect.has_explicit_timeout
            || started_at.elapsed() >= NAME_CACHE_TIMEOUT
        {
            return Err(error.into());
        }
        output::print_stderr(format_args!(
            "zabkeeper: the new node does not answer yet; its name may still have an old address"
        ));
    }
}

/// On a terminal, asks before a running voter is replaced while another one is absent. The user
/// has then probably named the wrong one.
pub(super) fn confirm_replacement(
    leader: &Status,
    intents: &[ChangeIntent],
) -> Result<(), Failure> {
    let [ChangeIntent::Replace(node, _)] = intents else { return Ok(()) };
    let members = &leader.membership;
    let mut absent = leader.absent_members();
    absent.retain(|other| members.is_voter(*other));
    if absent.is_empty() || absent.contains(node) || !members.is_voter(*node) {
        return Ok(());
    }
    let (running, absent) = (members.format_nodes(&[*node]), members.format_nodes(&absent));
    output::print_stderr(format_args!("zabkeeper: {running} runs, but {absent} is absent"));
    if !io::stdin().is_terminal() || !io::stderr().is_terminal() {
        return Ok(());
    }
    output::print_stderr(format_args!("Replace {node} all the same? [y/N]"));
    let mut answer = String::new();
    io::stdin().read_line(&mut answer)?;
    match answer.trim().to_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => Err(Failure::new(NOT_EXECUTED, "nothing was changed")),
    }
}
