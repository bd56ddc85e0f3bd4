//! How a node becomes a member: it founds the ensemble with others, or it joins later.

use crate::disk::Disk;
use crate::machine::Dictionary;
use crate::{clients, files};
use anyhow::{Context, Result, bail, ensure};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use zabkeeper_core::types::{ChangeId, Incarnation, NodeId};
use zabkeeper_core::zab::{
    Addresses, AdminRequest, ChangeRequest, ChangeStep, LogBase, Member, MemberKind, Membership,
    Position, Record,
};
use zabkeeper_machine::Machine;
use zabkeeper_proto::record;

const JOIN_RETRY_DELAY: Duration = Duration::from_millis(200);

/// Clients use a node's address. Other nodes use the next port, with both UDP and TCP.
pub fn peer_address(address: SocketAddr) -> Result<SocketAddr> {
    ensure!((1..u16::MAX).contains(&address.port()), "{address} needs a port from 1 to 65534");
    Ok(SocketAddr::new(address.ip(), address.port() + 1))
}

fn member(address: SocketAddr) -> Result<Member> {
    let peer_address = peer_address(address)?.to_string();
    let mut member = Member::initial(&peer_address, &peer_address);
    // With this name, a leader that has a checkpoint gives a new node a snapshot, instead of
    // commands that an older version applied.
    member.addresses.set(Addresses::APPLICATION, Dictionary::NAME);
    Ok(member)
}

/// The other members send to the stored port, so a node on another port would get no messages.
pub fn check_port(member: &Member, address: SocketAddr) -> Result<()> {
    let stored: SocketAddr = member.message_addr().parse()?;
    ensure!(
        stored.port() == peer_address(address)?.port(),
        "this node was created with port {}: use that port, or start all nodes in a new directory",
        stored.port() - 1
    );
    Ok(())
}

/// Creates the disk of a founder. Its id is its place in the list, which all founders must share.
pub fn found(directory: &Path, address: SocketAddr, founders: &[SocketAddr]) -> Result<()> {
    let mut members = BTreeMap::new();
    let mut own_id = None;
    for (number, &founder) in (1..).zip(founders) {
        members.insert(NodeId::new(number), member(founder)?);
        if founder == address {
            ensure!(own_id.is_none(), "the founders include {address} twice");
            own_id = Some(NodeId::new(number));
        }
    }
    let id = own_id.with_context(|| format!("the founders must include {address}"))?;
    let incarnation = Incarnation::new(fastrand::u64(1..));
    Disk::create(directory, id, incarnation, Arc::new(Membership::initial(members)))
}

/// Asks the members in turn until the leader has added this node, and then creates its disk.
pub async fn join(directory: &Path, address: SocketAddr, members: &[SocketAddr]) -> Result<()> {
    ensure!(!members.is_empty(), "name the addresses of the members");
    let incarnation = stored_incarnation(directory)?;
    let request = format!("join {} {address}", incarnation.get());
    loop {
        for &member in members {
            match clients::ask(member, &request).await {
                Ok(reply) => {
                    let membership = decode(&hex::decode(reply)?)?;
                    let id = find(&membership, incarnation).context("the reply lacks this node")?;
                    return Disk::create(directory, id, incarnation, membership);
                }
                Err(error) => crate::log(&format!("waiting to join: {member}: {error:#}")),
            }
            tokio::time::sleep(JOIN_RETRY_DELAY).await;
        }
    }
}

/// The ensemble knows a new node by this number, so an attempt after a crash needs the same one.
fn stored_incarnation(directory: &Path) -> Result<Incarnation> {
    let path = directory.join("incarnation");
    if !path.try_exists()? {
        files::replace(&path, &[fastrand::u64(1..).to_be_bytes().to_vec()])?;
    }
    let bytes = files::read(&path)?.concat();
    Ok(Incarnation::new(u64::from_be_bytes(bytes.as_slice().try_into()?)))
}

pub fn find(membership: &Membership, incarnation: Incarnation) -> Option<NodeId> {
    let mut members = membership.members().iter();
    members.find(|(_, member)| member.incarnation == Some(incarnation)).map(|(id, _)| *id)
}

/// The node begins as a learner. The leader makes it a voter once it has caught up.
pub fn add_voter(
    membership: &Membership,
    incarnation: Incarnation,
    address: SocketAddr,
) -> Result<AdminRequest> {
    let addresses = member(address)?.addresses;
    Ok(AdminRequest::Change(ChangeRequest {
        // A repeated request has the same id, and thus no further effect.
        id: ChangeId::new(incarnation.get()),
        base: membership.version(),
        steps: vec![ChangeStep::Add { directory: incarnation, addresses, kind: MemberKind::Voter }],
    }))
}

/// A membership has no encoder of its own, so it travels in the simplest record that holds one.
pub fn encode(membership: Arc<Membership>) -> Vec<u8> {
    let base = LogBase { at: Position::ZERO, membership: membership.without_boot_tokens() };
    let mut bytes = Vec::new();
    record::encode(&Record::Prune(base), &mut bytes);
    bytes
}

pub fn decode(bytes: &[u8]) -> Result<Arc<Membership>> {
    match record::decode(bytes)? {
        Record::Prune(base) => Ok(base.membership),
        _ => bail!("the record has no membership"),
    }
}
