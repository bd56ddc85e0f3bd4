//! The decisions of a takeover. They depend only on the reports of the voters, which may be
//! outdated, and involve no I/O.

use super::room;
use crate::server_lines::report::{
    Ballot, DataSize, Offer, Peer, Peers, Position, ServerList, Stage, StoredData,
};
use std::collections::BTreeMap;
use zabkeeper_core::types::Version;
use zabkeeper_core::zab::SUPPORTED_VERSIONS;

/// The id of each server's directory.
pub(crate) type Directories = BTreeMap<u32, u64>;

/// A voter that has no data directory yet, and whose ZooKeeper has stopped.
#[derive(Clone, Debug)]
pub(crate) struct Takeover {
    servers: ServerList,
    offer: Offer,
    /// The highest feature level that all voters supported in the last step.
    common_level: Version,
    /// The directories of the other voters that the converted data names, its level and its size.
    converted: Option<(Directories, Version, DataSize)>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Action {
    /// Contains whom the node waits for.
    Wait(String),
    Fail(String),
    /// Write ZooKeeper's data into the data directory, with these other voters, but leave that
    /// unfinished.
    Convert(Directories),
    /// Store the ballot, and then create the fence.
    Promise(Ballot),
    /// Finish the data directory, and start. The node needs a majority of its voters to serve.
    Commit(Directories),
    /// An ensemble exists, so wait to be added to it.
    Join,
}

impl Takeover {
    /// A fence without a promise is left from an ensemble that has run, so the files are outdated.
    pub(crate) const fn may_offer(has_fence: bool, stored_promise: Option<Ballot>) -> bool {
        !has_fence || stored_promise.is_some()
    }

    pub(crate) fn new(
        servers: ServerList,
        incarnation: u64,
        data: StoredData,
        has_fence: bool,
        stored_promise: Option<Ballot>,
    ) -> Self {
        let promise = stored_promise.filter(|_| has_fence);
        let common_level = SUPPORTED_VERSIONS.newest();
        let feature_level = common_level.get();
        let offer =
            Offer { incarnation, data, is_ready: false, promise, room: None, feature_level };
        Self { servers, offer, common_level, converted: None }
    }

    /// The feature level for an [`Action::Convert`]. A voter with a lower one could not take part.
    pub(crate) const fn common_level(&self) -> Version {
        self.common_level
    }

    pub(crate) const fn offer(&self) -> Offer {
        self.offer
    }

    pub(crate) const fn set_room(&mut self, room: DataSize) {
        self.offer.room = Some(room);
    }

    pub(crate) fn on_converted(&mut self, voters: Directories, size: DataSize) {
        self.converted = Some((voters, self.common_level, size));
    }

    pub(crate) const fn on_promised(&mut self, ballot: Ballot) {
        self.offer.promise = Some(ballot);
    }

    pub(crate) fn step(&mut self, peers: &Peers) -> Action {
        let result = self.collect_offers(peers).and_then(|offers| {
            let ballot = self.choose_ballot(&offers).map_err(Action::Fail)?;
            self.check_promised_server(ballot)?;
            let levels = offers.values().map(|offer| offer.feature_level);
            self.common_level = Version::new(levels.fold(self.offer.feature_level, u8::min));
            Ok(self.advance(ballot, &offers))
        });
        self.offer.is_ready = result.is_ok();
        result.unwrap_or_else(|action| action)
    }

    fn collect_offers(&self, peers: &Peers) -> Result<BTreeMap<u32, Offer>, Action> {
        let has_node_data = |id| {
            let report = peers.get(&id).and_then(|peer| peer.report.as_ref());
            report.is_some_and(|it| it.stage == Stage::Member || it.inventory.is_some())
        };
        if self.servers.other_voters().any(|(id, _)| has_node_data(id)) {
            return Err(Action::Join);
        }
        let mut offers = BTreeMap::from([(self.servers.own_id, self.offer)]);
        let mut missing = Vec::new();
        for (id, _) in self.servers.other_voters() {
            let Peer { report, failures } = peers.get(&id).cloned().unwrap_or_default();
            if let Some(report) = &report {
                compare_servers(&self.servers, id, &report.servers).map_err(Action::Fail)?;
            }
            let reason = match report.map(|report| report.stage) {
                _ if !failures.is_empty() => &failures.join(", "),
                Some(Stage::Offering(offer)) => {
                    offers.insert(id, offer);
                    continue;
                }
                Some(Stage::Checking { .. }) => "it runs only `zabkeeper zookeeper check`",
                Some(Stage::Joining) => {
                    "it waits for an earlier ensemble; see its log, and restart it"
                }
                _ => "it is starting",
            };
            missing.push(format!("server.{id} ({reason})"));
        }
        if missing.is_empty() { Ok(offers) } else { Err(Action::Wait(missing.join(" and "))) }
    }

    fn choose_ballot(&self, offers: &BTreeMap<u32, Offer>) -> Result<Ballot, String> {
        let data = offers.iter().map(|(id, offer)| (*id, offer.data)).collect();
        let (position, server_id) = find_newest(&data)?;
        let incarnation = offers.get(&server_id).map_or(0, |offer| offer.incarnation);
        let ballot = Ballot { position, server_id, incarnation };
        // A higher ballot proves that ZooKeeper has run since, so the promised one has not won.
        match self.offer.promise {
            Some(promise) if promise != ballot && promise.rank() >= ballot.rank() => Err(format!(
                "server.{} began the takeover, and may have accepted writes, but no longer has \
                 that data. Give it its directories back. If they are lost for good, stop all \
                 nodes, and delete version-2/*.7fffffffffffff* on every machine",
                promise.server_id
            )),
            _ => Ok(ballot),
        }
    }

    /// The server that has got the promise may have created its ensemble before its line changed.
    fn check_promised_server(&self, ballot: Ballot) -> Result<(), Action> {
        let Some(promise) = self.offer.promise else { return Ok(()) };
        if self.servers.voter(promise.server_id).is_some() || ballot.position > promise.position {
            return Ok(());
        }
        Err(Action::Wait(format!(
            "server.{} (it began the takeover, so list it as a voter again. If it is lost for \
             good, stop all nodes, and delete version-2/*.7fffffffffffff* on every machine)",
            promise.server_id
        )))
    }

    fn advance(&self, ballot: Ballot, offers: &BTreeMap<u32, Offer>) -> Action {
        let others = || offers.iter().filter(|(id, _)| **id != self.servers.own_id);
        let has_promised = |offer: &Offer| offer.promise == Some(ballot);
        let newest = ballot.server_id;
        if newest != self.servers.own_id {
            // The newest node promises first, so that a failed conversion leaves no fence.
            if offers.get(&newest).is_some_and(has_promised) && !has_promised(&self.offer) {
                return Action::Promise(ballot);
            }
            return Action::Wait(format!("server.{newest} (it has the newest data, and begins)"));
        }
        if let Some((id, _)) = others().find(|(_, offer)| !offer.is_ready) {
            return Action::Wait(format!(
                "server.{id} (it does not reach all voters yet; see its log)"
            ));
        }
        // A voter that has returned with another directory could not take part.
        let voters = others().map(|(id, offer)| (*id, offer.incarnation)).collect();
        let is_current =
            |(named, level, _): &&(_, _, _)| *named == voters && *level == self.common_level;
        let Some((_, _, size)) = self.converted.as_ref().filter(is_current) else {
            return Action::Convert(voters);
        };
        if !has_promised(&self.offer) {
            self.check_room(*size, offers).map_or_else(Action::Fail, |()| Action::Promise(ballot))
        } else if let Some((id, _)) = others().find(|(_, offer)| !has_promised(offer)) {
            Action::Wait(format!("server.{id} (it has not created the fence yet)"))
        } else {
            Action::Commit(voters)
        }
    }

    /// The other voters promise only after this node, so it checks their room too.
    fn check_room(&self, size: DataSize, offers: &BTreeMap<u32, Offer>) -> Result<(), String> {
        offers.iter().try_for_each(|(id, offer)| {
            // This node's disk has the data already.
            let disk_bytes = if *id == self.servers.own_id { 0 } else { size.disk_bytes };
            offer
                .room
                .map_or(Ok(()), |room| room::check(*id, room, DataSize { disk_bytes, ..size }))
        })
    }
}

/// Fails unless `other`, which has answered at the address of server `id`, has the same voters.
pub(crate) fn compare_servers(own: &ServerList, id: u32, other: &ServerList) -> Result<(), String> {
    if other.own_id != id {
        return Err(format!(
            "the machine of server.{id} has the myid {}; give each server the number of its line",
            other.own_id
        ));
    }
    for number in own.lines.keys().chain(other.lines.keys()) {
        let [here, there] = match [own.voter(*number), other.voter(*number)] {
            [None, None] => continue,
            [Some(here), Some(there)] if here.matches(there) => continue,
            lines => lines.map(|line| line.map_or("no voter".to_owned(), ToString::to_string)),
        };
        return Err(format!(
            "server.{number} is {here} here, but {there} on server.{id}; give all servers the same \
             lines server.N, apart from 0.0.0.0 in their own, and the same zabkeeper.requestPort"
        ));
    }
    Ok(())
}

/// The position and id of a voter that has all acknowledged writes.
pub(crate) fn find_newest(
    voters: &BTreeMap<u32, StoredData>,
) -> Result<(Option<Position>, u32), String> {
    let ranks = voters.iter().map(|(id, data)| match data {
        StoredData::Complete(position) => (Some(*position), *id),
        _ => (None, *id),
    });
    let newest = ranks.clone().max().unwrap_or_default();
    let has_majority = ranks.filter(|(position, _)| position.is_some()).count() > voters.len() / 2;
    let mut empty = Vec::new();
    for (id, data) in voters {
        match data {
            StoredData::WithoutLogs(position) if !has_majority || Some(*position) > newest.0 => {
                return Err(format!(
                    "server.{id} has a snapshot without the logs that continue it; check its \
                     dataLogDir. If it has logged nothing since, start ZooKeeper on all machines, \
                     and connect a client once"
                ));
            }
            StoredData::Empty => empty.push(format!("server.{id}")),
            _ => {}
        }
    }
    if has_majority || empty.len() == voters.len() {
        return Ok(newest);
    }
    Err(format!(
        "only a minority of the voters has ZooKeeper's data, which may lack acknowledged writes; \
         check dataDir and dataLogDir of {}. If their files are lost, give them a copy of the \
         newest version-2",
        empty.join(" and ")
    ))
}
