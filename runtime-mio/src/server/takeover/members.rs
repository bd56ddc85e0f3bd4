//! Adds the other voters after a takeover, and compares the members with `zoo.cfg`.

use super::report::ServerList;
use super::stored::{self, VOTERS_FILE};
use crate::admin_client::{AdminClient, AdminError};
use crate::server::handle::Handle;
use crate::server::start_error::StartError;
use crate::tls::node_connector;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::thread;
use std::time::Duration;
use zabkeeper_core::types::{ChangeId, Incarnation};
use zabkeeper_core::zab::{AdminRequest, ChangeRequest, ChangeStep, MemberKind, Membership};

const POLL_INTERVAL: Duration = Duration::from_millis(50);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The first change of a new ensemble. The id is fixed, so that a restarted node recognises it.
const TAKEOVER_CHANGE_ID: ChangeId = ChangeId::new(0x2181_2888_3888);

/// The thread ends once the node serves, and no change of members is running.
pub fn spawn_member_setup(
    handle: Handle,
    data_dir: PathBuf,
    servers: ServerList,
) -> Result<(), StartError> {
    let voters: Option<BTreeMap<u32, u64>> = stored::read(&data_dir, VOTERS_FILE)?;
    let run = move || {
        let members = add_voters(&handle, &servers, &voters.clone().unwrap_or_default())?;
        // After an error, the next start finds that nothing is left to do.
        let _ = stored::remove(&data_dir, VOTERS_FILE);
        let lines = servers.lines.values().filter(|line| !line.is_observer);
        let listed: BTreeSet<_> = lines.map(|line| line.addr(line.quorum_port)).collect();
        let actual = members.members().values().filter(|it| it.kind == MemberKind::Voter);
        let actual: BTreeSet<_> = actual.map(|it| it.message_addr().to_owned()).collect();
        // An observer can be added before the other voters.
        if listed != actual && servers.voter(servers.own_id).is_some() {
            log::warn!(
                "the voters are {actual:?}, but the lines server.N name {listed:?}. These lines \
                 change no members: use `zabkeeper member`, and keep both equal for the way back"
            );
        } else if voters.is_some() {
            log::info!("the takeover is complete: all voters have the data");
        }
        Some(())
    };
    let builder = thread::Builder::new().name("takeover".to_owned());
    builder.spawn(run).map(drop).map_err(StartError::spawn_failed)
}

/// Returns the resulting members, or `None` if the node has stopped.
fn add_voters(
    handle: &Handle,
    servers: &ServerList,
    voters: &BTreeMap<u32, u64>,
) -> Option<Arc<Membership>> {
    let add = |(id, incarnation): (&u32, &u64)| {
        let (directory, addresses) =
            (Incarnation::new(*incarnation), servers.voter(*id)?.addresses());
        Some(ChangeStep::Add { directory, addresses, kind: MemberKind::Voter })
    };
    let steps: Vec<_> = voters.iter().filter_map(add).collect();
    let mut admin =
        AdminClient::new(vec![handle.local_request_addr().to_string()], REQUEST_TIMEOUT)
            .with_connector(node_connector(handle.tls()));
    let mut last_error: Option<AdminError> = None;
    loop {
        let status = handle.status().ok()?;
        let members = status.membership;
        if status.role.is_serving() && members.changes().running().is_none() {
            let has_ended = members.changes().recent.iter().any(|it| it.id == TAKEOVER_CHANGE_ID);
            if steps.is_empty() || has_ended || members.voters().count() > 1 {
                return Some(members);
            }
            let (id, base) = (TAKEOVER_CHANGE_ID, members.version());
            let request = AdminRequest::Change(ChangeRequest { id, base, steps: steps.clone() });
            if let Err(error) = admin.execute(&request)
                && last_error.as_ref() != Some(&error)
            {
                log::warn!("the other voters have not been added yet: {error}");
                last_error = Some(error);
            }
        }
        thread::sleep(POLL_INTERVAL);
    }
}
