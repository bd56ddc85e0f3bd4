//! Queries the status of all nodes of an ensemble.
//!
//! ```no_run
//! use std::time::Duration;
//! use zabkeeper_runtime_mio::client::ClientOptions;
//! use zabkeeper_runtime_mio::survey::Survey;
//!
//! let survey = Survey::make(&ClientOptions::new(vec!["10.0.0.1:5003".into()]))?;
//! println!("{} leads", survey.leader().map_or("nobody".into(), |leader| leader.node.to_string()));
//! # Ok::<(), zabkeeper_runtime_mio::client::ClientError>(())
//! ```

mod json;
mod lost;
mod release;
mod split;
mod text;

pub use json::members;
pub use text::{obstacle, role};

use crate::admin::identify;
use crate::client::{Calls, Client, ClientError, ClientOptions};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::thread;
use std::time::{Duration, Instant};
use zabkeeper_core::words::{ClusterId, Digest, Incarnation, NodeId, RefuseReason, Txid};
use zabkeeper_core::zab::{Obstacle, RoleStatus, Status};

/// Maximum time to wait for a node. A healthy node replies immediately.
const LONGEST: Duration = Duration::from_secs(2);
/// Pause between two requests to an address that several nodes share.
const PAUSE: Duration = Duration::from_millis(20);
/// Maximum number of rounds of status requests. The first round queries the endpoints, and each
/// later round queries the nodes that earlier replies have named.
const ROUNDS: usize = 3;
/// The error for a member that did not reply and whose address is unknown.
pub const NO_ADDRESS: &str = "it did not answer, and its client address is not known";
/// The error for an address at which a node of another ensemble replies.
const FOREIGN: &str = "a node of another ensemble answers there";
/// The error for a node that does not belong to an ensemble yet.
const WAITS: &str = "it waits to be added to an ensemble";

/// The result of querying one address.
#[derive(Clone, Debug)]
pub struct Asked {
    /// The address that was queried, as `host:port`.
    pub addr: String,
    /// The node's status, or the reason why the query failed.
    pub said: Result<Status, String>,
}

/// The result of querying all nodes of an ensemble.
#[derive(Clone, Debug)]
pub struct Survey {
    asked: Vec<Asked>,
    missing: Vec<NodeId>,
    releases: BTreeMap<Incarnation, String>,
}

impl Survey {
    /// Queries every endpoint, and every node that the replies name.
    pub fn make(options: &ClientOptions) -> Result<Self, ClientError> {
        Self::within(None, Vec::new(), options)
    }

    /// Queries the other members of a node whose status is known. `addr` is its client address.
    pub(crate) fn around(addr: String, status: Status) -> Result<Self, ClientError> {
        let membership = status.membership.clone();
        let members = membership.members().values().map(|member| member.request().to_owned());
        let mut endpoints: Vec<_> = members.chain([addr.clone()]).collect();
        let own = Asked { addr, said: Ok(status) };
        endpoints.extend(hints(&own));
        endpoints.retain(|endpoint| !endpoint.is_empty());
        Self::within(membership.cluster(), vec![own], &ClientOptions::new(endpoints))
    }

    /// Like [`Self::make`]. But if `cluster` is given, a reply from another ensemble counts as an
    /// error. The addresses in `asked` are not queried again.
    fn within(
        cluster: Option<ClusterId>,
        mut asked: Vec<Asked>,
        options: &ClientOptions,
    ) -> Result<Self, ClientError> {
        let ask_all = |addrs: &[String]| {
            let mut replies = ask_all(addrs, options.timeout.min(LONGEST));
            for reply in &mut replies {
                let own = reply.said.as_ref().ok().and_then(|status| status.membership.cluster());
                if own.is_some() && cluster.is_some() && own != cluster {
                    reply.said = Err(FOREIGN.to_owned());
                }
            }
            replies
        };
        // Return an error if an endpoint is invalid. This call does not contact any node.
        Client::connect(options.clone())?;
        let mut next = options.endpoints.clone();
        for _ in 0..ROUNDS {
            let known: BTreeSet<_> = asked.iter().map(|a| a.addr.clone()).collect();
            next.retain(|addr| !known.contains(addr));
            next.sort_unstable();
            next.dedup();
            if next.is_empty() {
                break;
            }
            asked.extend(ask_all(&next));
            next = asked.iter().flat_map(hints).collect();
        }
        // If several nodes share one address, each connection can reach a different node. So
        // connect again until the leader replies.
        let until = Instant::now() + options.timeout.min(LONGEST);
        while let Some(addr) = hidden_leader(&asked).filter(|_| Instant::now() < until) {
            thread::sleep(PAUSE);
            let again = ask_all(&[addr]);
            asked.extend(again.into_iter().filter(|again| again.said.is_ok()));
        }
        // Finally, query the other members at their addresses in the newest membership. Another
        // ensemble may have taken over such an address, so reject replies from its nodes. Accept a
        // reply from a node without an ensemble if it has the member's id, because it may be this
        // member after the loss of its disk.
        let cluster = newest(&asked).map(|status| status.membership.cluster());
        let known = |addr: &&str| addr.is_empty() || asked.iter().any(|a| a.addr == **addr);
        let rest = absent(&asked).into_iter().filter(|(_, addr)| !known(addr));
        let rest: Vec<_> = rest.map(|(node, addr)| (node, addr.to_owned())).collect();
        let addrs: Vec<_> = rest.iter().map(|(_, addr)| addr.clone()).collect();
        let replies = ask_all(&addrs);
        asked.extend(rest.into_iter().zip(replies).map(|((node, _), reply)| Asked {
            said: reply.said.and_then(|status| match status.membership.cluster() {
                None if status.node != node => Err("a node without data answers there".to_owned()),
                own if own.is_none() || Some(own) == cluster => Ok(status),
                _ => Err(FOREIGN.to_owned()),
            }),
            ..reply
        }));
        // The replies were sent at different times, so a change of the leader can look like two
        // leaders.
        let leaders: Vec<_> = asked.iter().filter(|a| leads(a)).map(|a| a.addr.clone()).collect();
        if leaders.len() > 1 {
            asked.retain(|a| !leads(a));
            asked.extend(ask_all(&leaders));
        }
        let mut survey = Self::of(asked);
        survey.releases = release::query_all(&survey.asked, options.timeout.min(LONGEST));
        Ok(survey)
    }

    fn of(asked: Vec<Asked>) -> Self {
        let mut seen = BTreeSet::new();
        // A node may have replied at two addresses, so keep only its first reply.
        let mut asked: Vec<_> = asked
            .into_iter()
            .filter(|a| a.said.as_ref().map_or(true, |it| seen.insert((it.node, it.incarnation))))
            .collect();
        asked.sort_by_key(|a| {
            let node = a.said.as_ref().map(|status| status.node).ok();
            (node.is_none(), node, a.addr.clone())
        });
        let missing = absent(&asked).into_iter().map(|(node, _)| node).collect();
        Self { asked, missing, releases: BTreeMap::new() }
    }

    /// The status of each node that replied.
    pub fn statuses(&self) -> impl Iterator<Item = &Status> {
        self.asked.iter().filter_map(|a| a.said.as_ref().ok())
    }

    /// The member with this client address, according to the newest known membership.
    pub fn node_at(&self, addr: &str) -> Option<NodeId> {
        let mut members = newest(&self.asked)?.membership.members().iter();
        members.find(|(_, member)| member.request() == addr).map(|(node, _)| *node)
    }

    /// The established leader of the newest epoch.
    pub fn leader(&self) -> Option<&Status> {
        self.statuses()
            .filter(|s| s.role == RoleStatus::Leading { established: true })
            .max_by_key(|s| s.current)
    }

    /// The reason why no leader was found.
    pub fn without_leader(&self) -> &'static str {
        if self.statuses().next().is_none() {
            return "no node replied; if other nodes are running, name one with --endpoints";
        }
        if self.lost_disks().is_some() {
            return "some nodes have lost their data: start those that still have it; if too few \
                    are left, see `zabkeeper recover --help`";
        }
        if self.statuses().any(|status| status.role.is_serving()) {
            return "a node leads, but its client port cannot be reached from here";
        }
        let obstacles = self.statuses().flat_map(|status| &status.obstacles);
        match obstacles.into_iter().any(|it| matches!(it, Obstacle::Forming { .. })) {
            true => {
                "the ensemble has not formed yet; the first time, all its nodes must be present: \
                 start those that are missing, or correct their addresses"
            }
            false => "no node leads with a majority behind it; start the nodes that are down",
        }
    }

    /// The number of log entries that a node lacks. `None` if no leader was found, or if the node
    /// is not one of the leader's followers.
    pub fn lag(&self, status: &Status) -> Option<u64> {
        let leader = self.leader().filter(|leader| split::is_same_ensemble(leader, status))?;
        if leader.node == status.node {
            return Some(0);
        }
        let mut followers = leader.followers.iter();
        followers.find(|f| f.node == status.node).map(|f| f.lag)
    }

    /// True if a node's state equals that of all other nodes that have applied the same entries.
    /// `None` if there are no such nodes.
    pub fn same(&self, status: &Status) -> Option<bool> {
        let mut digests: BTreeMap<Txid, Vec<Digest>> = BTreeMap::new();
        for other in self.statuses().filter(|other| split::is_same_ensemble(other, status)) {
            digests.entry(other.applied).or_default().push(other.digest);
        }
        let at = digests.get(&status.applied)?;
        (at.len() > 1).then(|| at.iter().all(|digest| *digest == status.digest))
    }

    /// All nodes that were queried, sorted by id. Nodes that did not reply come last.
    pub fn asked(&self) -> &[Asked] {
        &self.asked
    }

    /// Members that did not reply and whose address is unknown.
    pub fn missing(&self) -> &[NodeId] {
        &self.missing
    }
}

fn leads(asked: &Asked) -> bool {
    asked.said.as_ref().is_ok_and(|it| it.role == RoleStatus::Leading { established: true })
}

/// The client addresses of the leader and of the followers, as reported in a node's status.
fn hints(asked: &Asked) -> Vec<String> {
    let Ok(status) = &asked.said else {
        return Vec::new();
    };
    let followers = status.followers.iter().map(|f| &f.client_addr);
    let all = followers.chain([&status.leader_addr]);
    all.filter(|addr| !addr.is_empty()).cloned().collect()
}

/// If the leader has not replied, but another node has replied at the leader's address, returns
/// this address.
fn hidden_leader(asked: &[Asked]) -> Option<String> {
    let replies = || asked.iter().filter_map(|a| Some((&a.addr, a.said.as_ref().ok()?)));
    let mut statuses = replies().map(|(_, status)| status);
    let follower = statuses.find(|status| match status.role {
        RoleStatus::Following { leader, serving: true } => {
            replies().all(|(_, other)| other.node != leader)
                && replies().any(|(addr, _)| *addr == status.leader_addr)
        }
        _ => false,
    });
    follower.map(|status| status.leader_addr.clone())
}

/// The status with the newest membership.
fn newest(asked: &[Asked]) -> Option<&Status> {
    let statuses = asked.iter().filter_map(|a| a.said.as_ref().ok());
    statuses.max_by_key(|status| status.membership.version())
}

/// Returns the members that have not replied, with their addresses in the newest membership. Omits
/// a member if the query of its address has failed, because `asked` already contains this failure.
/// `asked` may contain another form of the address, see [`may_be_same`].
fn absent(asked: &[Asked]) -> Vec<(NodeId, &str)> {
    let said = asked.iter().filter_map(|a| a.said.as_ref().ok());
    let reached: BTreeSet<NodeId> = said.map(|status| status.node).collect();
    let members = newest(asked).into_iter().flat_map(|status| status.membership.members());
    let absent = members.filter(|(node, _)| !reached.contains(node));
    let absent: Vec<_> = absent.map(|(node, member)| (*node, member.request())).collect();
    let mut failed: Vec<&str> =
        asked.iter().filter(|a| a.said.is_err()).map(|a| a.addr.as_str()).collect();
    let mut remaining = absent;
    // Match equal addresses first, because each failed query can account for only one member.
    for alike in [|a: &str, b: &str| a == b, may_be_same] {
        remaining.retain(|(_, addr)| {
            let found = failed.iter().position(|failed| alike(failed, addr));
            found.map(|index| failed.remove(index)).is_none()
        });
    }
    remaining
}

/// True if two different addresses may belong to the same node. Their ports must be equal, and the
/// hosts must be a name and an IP address, or a short and a full name. An empty address is unknown,
/// so it may belong to any node.
fn may_be_same(a: &str, b: &str) -> bool {
    if a.is_empty() || b.is_empty() {
        return true;
    }
    let (Some((a, port)), Some((b, other))) = (a.rsplit_once(':'), b.rsplit_once(':')) else {
        return false;
    };
    let is_ip = |host: &str| host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok();
    let short = |host: &str| host.split('.').next().map(str::to_ascii_lowercase);
    port == other
        && match (is_ip(a), is_ip(b)) {
            (true, true) => false,
            (false, false) => short(a) == short(b),
            _ => true,
        }
}

/// Queries all addresses at the same time.
fn ask_all(addrs: &[String], timeout: Duration) -> Vec<Asked> {
    thread::scope(|scope| {
        let threads: Vec<_> =
            addrs.iter().map(|addr| scope.spawn(move || ask(addr, timeout))).collect();
        let answers = threads.into_iter().map(|thread| {
            let broken = |_| Err("asking it failed; this is a bug".to_owned());
            thread.join().unwrap_or_else(broken)
        });
        let pairs = addrs.iter().cloned().zip(answers);
        pairs.map(|(addr, said)| Asked { addr, said }).collect()
    })
}

fn ask(addr: &str, timeout: Duration) -> Result<Status, String> {
    let mut options = ClientOptions::new(vec![addr.to_owned()]);
    options.timeout = timeout;
    options.fail_fast = true;
    let answer = Client::connect(options).and_then(|mut client| client.status());
    answer.map_err(|error| {
        let why = short(&error);
        // A node that waits to be added to an ensemble refuses all client requests with `NoLeader`.
        let refusal = ClientError::Refused(RefuseReason::NoLeader).to_string();
        match refusal.ends_with(&why) && identify(addr, timeout).is_ok() {
            true => WAITS.to_owned(),
            false => why,
        }
    })
}

/// Describes an error briefly, to fit into a table.
fn short(error: &ClientError) -> String {
    match error {
        ClientError::Unreachable(tried) | ClientError::Timeout(_, tried) if tried.0.len() == 1 => {
            tried.0.iter().map(|(_, why)| why.clone()).collect()
        }
        ClientError::Unreachable(tried) => tried.to_string(),
        ClientError::Timeout(after, _) => format!("no answer within {after:?}"),
        error => error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use zabkeeper_core::words::Incarnation;
    use zabkeeper_core::zab::{Addresses, Member, Membership};

    /// The members that [`absent`] returns if n1 has replied, and the query of the address `failed`
    /// has failed. `addresses` are the addresses of n1, n2 and n3.
    fn absent_after(failed: &str, addresses: [&str; 3]) -> Vec<u32> {
        let members = (1..).zip(addresses).map(|(id, address)| {
            let mut member = Member::initial(format!("e{id}"), format!("m{id}"));
            member.addresses.set(Addresses::REQUEST, address);
            (NodeId::new(id), member)
        });
        let membership = Arc::new(Membership::initial(members.collect()));
        let status = Status::initial(NodeId::new(1), Incarnation::new(1), membership);
        let asked = [
            Asked { addr: addresses[0].to_owned(), said: Ok(status) },
            Asked { addr: failed.to_owned(), said: Err("refused".to_owned()) },
        ];
        absent(&asked).into_iter().map(|(node, _)| node.get()).collect()
    }

    #[test]
    fn a_failed_query_hides_only_the_member_at_its_address() {
        let addresses = ["10.0.0.1:5003", "10.0.0.2:5003", "10.0.0.4:5003"];
        assert_eq!(absent_after("10.0.0.2:5003", addresses), [3]);
        assert_eq!(absent_after("10.0.0.3:5003", addresses), [2, 3], "a former member");
        let names = ["db1.lan:5003", "db2.lan:5003", "db4.lan:5003"];
        assert_eq!(absent_after("db4:5003", names), [2]);
        assert_eq!(absent_after("db3:5003", names), [2, 3]);
        let local = ["127.0.0.1:4213", "127.0.0.1:4223", "127.0.0.1:4233"];
        assert_eq!(absent_after("localhost:4233", local), [2]);
    }
}
