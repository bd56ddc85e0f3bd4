//! Tests that a watch can read a state that spans many pages while the state keeps changing.

use std::collections::{BTreeMap, VecDeque};
use std::net::{IpAddr, Ipv4Addr};
use zabkeeper_core::replica::Request;
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::types::{ConnId, EntryMeta, Instant, RequestId, Revision};
use zabkeeper_core::zab::Status;
use zabkeeper_tree::api::{
    Command, Effect, Path, Query, RequestResult, Response, Watch, WatchReport, WatchScope,
    WatchStatus,
};
use zabkeeper_tree::client::{Action, Config, Event, WatchEvent, Watcher};
use zabkeeper_tree::service::{
    ClientFault, InboundRequest, Limits, NextRequest, NodeBacklog, Reply, Service,
    SocketReadResult, SocketWriteResult, Transport,
};
use zabkeeper_tree::store::Store;

const KEY_COUNT: u64 = 20_000;

/// Sets the value of one key at the given revision, and returns the resulting changes.
fn set_key(tree: &mut Store, revision: u64, key_index: u64) -> Vec<Effect> {
    let path = Path::parse(&format!("a/{key_index:05}")).unwrap();
    let command = Command::Set { path, value: vec![7; 1000].into() };
    let meta = EntryMeta { revision: Revision::new(revision), ..EntryMeta::default() };
    tree.apply(meta, &command.encode());
    tree.drain_effects().collect()
}

/// The connection of the only client.
#[derive(Default)]
struct FakeTransport {
    requests: VecDeque<InboundRequest>,
    replies: Vec<RequestResult<Response>>,
    unsent_bytes: usize,
    /// True if the client reads its replies.
    is_reading: bool,
}

impl Transport for FakeTransport {
    fn read(&mut self, _: ConnId, _: usize, _: usize) -> Option<SocketReadResult> {
        Some(SocketReadResult { bytes: 0, has_more: false, is_eof: false })
    }

    fn next_request(&mut self, _: ConnId) -> NextRequest {
        self.requests.pop_front().map_or(NextRequest::Partial(0), NextRequest::Request)
    }

    fn reply(&mut self, _: ConnId, reply: Reply<'_>) -> usize {
        self.replies.push(reply.result.clone());
        self.unsent_bytes += 10_000;
        self.unsent_bytes
    }

    fn write(&mut self, _: ConnId) -> Option<SocketWriteResult> {
        let bytes = if self.is_reading { self.unsent_bytes } else { 0 };
        self.unsent_bytes -= bytes;
        Some(SocketWriteResult { bytes, unsent: self.unsent_bytes })
    }

    fn buffer_bytes(&mut self, _: ConnId, _: bool) -> usize {
        self.unsent_bytes
    }

    fn close(&mut self, _: ConnId, why: Option<ClientFault>) {
        unreachable!("the client was disconnected: {why:?}");
    }

    fn status(&mut self) -> Status {
        unreachable!("nobody asks for the status")
    }

    fn is_out_of_time(&mut self) -> bool {
        false
    }
}

#[test]
fn a_changing_tree_is_listed_completely() {
    let now = Instant::from_micros(0);
    let root = Path::parse("a").unwrap();
    let mut tree = Store::empty();
    let create_root = Command::Set { path: root.clone(), value: b"".as_slice().into() };
    tree.apply(
        EntryMeta { revision: Revision::new(1), ..EntryMeta::default() },
        &create_root.encode(),
    );
    tree.drain_effects().for_each(drop);
    (0..KEY_COUNT).for_each(|key_index| drop(set_key(&mut tree, key_index + 2, key_index)));
    let mut revision = KEY_COUNT + 1;
    let mut service = Service::new(Limits::default(), RequestId::new(0));
    let (conn, _) = service.on_opened(now, IpAddr::V4(Ipv4Addr::LOCALHOST));
    let mut transport = FakeTransport { is_reading: true, ..FakeTransport::default() };
    let watch = Watch { path: root, scope: WatchScope::Subtree, values: true };
    // The watch starts at a revision whose changes are not stored any more, so it reads the whole
    // state.
    let mut watcher = Watcher::new(Config::new(1), watch, Some(Revision::ZERO), 7, now);
    let mut out = Vec::new();
    let mut watch_events = Vec::new();
    watcher.handle(now, Event::Tick, &mut out, &mut watch_events);
    watcher.handle(now, Event::Connected(ConnId::new(1)), &mut out, &mut watch_events);
    let mut client_view = BTreeMap::new();
    let mut synced_at = None;
    let mut ended_watches = 0;
    let backlog = NodeBacklog::default();
    // The last key of the page that the node has just read.
    let mut last_listed = 0;
    for iteration in 0..400 {
        for action in out.drain(..) {
            let Action::Send { id, op, timeout, .. } = action else { continue };
            transport.requests.push_back(InboundRequest {
                id: id.get(),
                timeout,
                bytes: 100,
                op: Ok(op),
            });
        }
        service.on_readable(now, conn);
        service.read_requests(now, backlog, &mut transport);
        for request in service.take_requests() {
            let Request::Read { query, .. } = request.request else { unreachable!() };
            let revision = Revision::new(revision);
            let response = tree.query(&query);
            if let Response::List(Some(page)) = &response
                && let Some(key_value) = page.nodes.last()
            {
                last_listed = key_value.path.as_str().rsplit('/').next().unwrap().parse().unwrap();
            }
            service.on_result(request.ticket, RequestResult::Done { revision, response });
        }
        if synced_at.is_none() {
            // The tree keeps changing until the client has received the whole state.
            revision += 1;
            let key_index =
                if iteration % 2 == 0 { last_listed } else { revision * 7919 % KEY_COUNT };
            let effects = set_key(&mut tree, revision, key_index);
            service.on_applied(Revision::new(revision), &effects);
        }
        if iteration % 5 == 4 {
            // Simulates the installation of a snapshot, which ends all watches.
            service.on_snapshot_installed(Revision::new(revision));
        }
        service.write_replies(now, &mut transport);
        for result in transport.replies.drain(..) {
            let needs_rewatch = |changes: &WatchReport| changes.status == WatchStatus::MustResume;
            ended_watches += usize::from(
                matches!(&result, RequestResult::Done { response: Response::Changes(changes), .. } if needs_rewatch(changes)),
            );
            let event = Event::Received { conn: ConnId::new(1), result };
            watcher.handle(now, event, &mut out, &mut watch_events);
        }
        // The client is slow: it reads its replies only in every third iteration.
        transport.is_reading = iteration % 3 == 0;
        service.on_writable(conn);
        for event in watch_events.drain(..) {
            match event {
                WatchEvent::Lost(_) => client_view.clear(),
                WatchEvent::State(nodes) => {
                    client_view.extend(nodes.into_iter().map(|it| (it.path, it.stat.version)));
                }
                WatchEvent::Changes(changes) => {
                    let versions =
                        changes.effects.iter().filter_map(|it| Some((it.path(), it.after?)));
                    client_view.extend(versions);
                }
                WatchEvent::Whole => synced_at = Some(iteration),
                WatchEvent::Upto(_) => {}
            }
        }
    }
    assert!(
        synced_at.is_some() && ended_watches > 10,
        "synchronised in step {synced_at:?}, {ended_watches} watches ended"
    );
    assert_eq!(client_view.len() as u64, KEY_COUNT + 1);
    for (path, version) in client_view {
        let Response::KeyValue(Some(key_value)) = tree.query(&Query::Get { path }) else {
            unreachable!()
        };
        assert_eq!(key_value.stat.version, version, "{:?}", key_value.path);
    }
}
