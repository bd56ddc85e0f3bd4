//! Runs every target with its committed corpus. Also checks that the corpus contains the current
//! output of the real encoders. `UPDATE=1` writes this output to the corpus.

mod security_seeds;
mod zookeeper_file_seeds;
mod zookeeper_seeds;

use rand::SeedableRng;
use rand::rngs::SmallRng;
use std::assert_matches;
use std::collections::BTreeMap;
use std::fs;
use std::sync::Arc;
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::types::{
    BootToken, ClusterId, ConnId, Digest, EntryMeta, Epoch, Incarnation, Micros, NodeId, ReadLevel,
    Revision, Rng, Round, Txid, Version, WallTime,
};
use zabkeeper_core::zab::{
    BootTokens, Candidate, Entry, EntryBody, EpochAck, EpochPromise, ForwardedWrite, Identity,
    LogBase, Member, MemberKind, Membership, Message, PeerState, Position, Record, Rejection,
    ReplayStamp, RequestOrigin, SnapshotHeader, Vote,
};
use zabkeeper_fuzz::corpus::{corpus_dir, load_inputs};
use zabkeeper_fuzz::mutation::mutate_random_input;
use zabkeeper_fuzz::targets::TARGETS;
use zabkeeper_proto::client::{self, ClientReply, ClientRequest};
use zabkeeper_proto::{Datagram, authenticated, encode_datagram, peer, record};
use zabkeeper_runtime_mio::storage::compression::{CompressedCommands, compress};
use zabkeeper_runtime_mio::storage::{self, BootstrapConfig, JournalOptions, Options};
use zabkeeper_tree::api::{
    ACCESS_FEATURE_LEVEL, AccessQuery, CallerId, Command, Op, Path, Query, Refusal, RequestResult,
    Response, VerifiedIdentity, ZOOKEEPER_FEATURE_LEVEL, ZkResponse,
};
use zabkeeper_tree::store::Store;
use zookeeper_seeds::length_prefixed;

#[test]
fn every_target_passes_its_corpus() {
    for (name, target) in TARGETS {
        let inputs = load_inputs(name);
        assert!(inputs.len() > 1, "{name} has a corpus");
        for (file, bytes) in inputs {
            println!("{name}/{file}");
            target(&bytes);
        }
    }
}

#[test]
fn corpus_contains_current_encoder_output() {
    for (target, seeds) in seed_corpus() {
        for (name, bytes) in seeds {
            let file = corpus_dir(target).join(name);
            if std::env::var_os("UPDATE").is_some() {
                fs::create_dir_all(corpus_dir(target)).unwrap();
                fs::write(&file, &bytes).unwrap();
            }
            let committed = fs::read(&file).unwrap_or_default();
            assert!(
                committed == bytes,
                "{} is not what the encoder makes: UPDATE=1",
                file.display()
            );
        }
    }
}

#[test]
#[ignore = "needs time"]
fn event_fuzzing_reaches_every_role_and_completes_sync() {
    let inputs: Vec<Vec<u8>> =
        load_inputs("node_events").into_iter().map(|(_, bytes)| bytes).collect();
    let wanted = ["Elected", "EpochProposed", "Established", "Serving", "Halt"];
    let mut reached = BTreeMap::<String, usize>::new();
    let is_frequent = |reached: &BTreeMap<String, usize>, name: &str| {
        reached.get(name).is_some_and(|count| *count > 20)
    };
    for seed in 0..30_000 {
        if wanted.iter().all(|name| is_frequent(&reached, name)) {
            break;
        }
        let input = mutate_random_input(&inputs, &mut SmallRng::seed_from_u64(seed));
        for name in zabkeeper_fuzz::targets::reached_transitions(&input) {
            *reached.entry(name).or_default() += 1;
        }
    }
    for name in wanted {
        assert!(is_frequent(&reached, name), "{name}: {reached:?}");
    }
}

#[test]
fn logs_of_zookeeper_commands_reach_the_tree() {
    for log in zookeeper_seeds::command_logs() {
        let mut tree = Store::empty();
        tree.set_feature_level(ZOOKEEPER_FEATURE_LEVEL);
        let mut responses = log.iter().zip(1..).map(|(command, number)| {
            let meta =
                EntryMeta { revision: Revision::new(number), time: WallTime::from_millis(1) };
            tree.apply(meta, &command.encode())
        });
        let first_write = responses.nth(1).unwrap();
        assert_matches!(first_write, Response::ZooKeeper(ZkResponse::Written(Ok(_))), "{log:?}");
    }
}

#[test]
fn seeds_of_zookeeper_files_reach_the_replay() {
    for input in zookeeper_file_seeds::inputs() {
        let (_, report) = zabkeeper_fuzz::targets::load_zookeeper_files(&input).unwrap();
        assert!(report.snapshot.is_some() && report.transactions > 5, "{report:?}");
    }
}

#[test]
fn the_corpus_is_small() {
    let all = TARGETS.iter().flat_map(|(name, _)| load_inputs(name));
    let size: usize = all.map(|(_, bytes)| bytes.len()).sum();
    assert!(size < 1_500_000, "{size} bytes");
}

type SeedFiles = Vec<(String, Vec<u8>)>;

fn seed_corpus() -> BTreeMap<&'static str, SeedFiles> {
    BTreeMap::from([
        ("datagrams", datagram_seeds()),
        ("peer_frames", peer_frame_seeds()),
        ("client_frames", [client_frame_seeds(), access_frame_seeds()].concat()),
        ("journal_records", journal_record_seeds()),
        ("journal_files", journal_file_seeds()),
        ("compressed_values", compressed_value_seeds()),
        ("configuration", configuration_seeds()),
        (
            "snapshots",
            [snapshot_seeds("tree", tree()), snapshot_seeds("users", tree_with_users())].concat(),
        ),
        ("tree_commands", tree_command_seeds()),
        ("history_files", history_file_seeds()),
        ("node_events", random_seeds(24)),
        ("zookeeper_packets", numbered_seed_files("stream", zookeeper_seeds::packet_inputs())),
        ("zookeeper_config", numbered_seed_files("file", zookeeper_seeds::config_inputs())),
        ("zookeeper_files", numbered_seed_files("server", zookeeper_file_seeds::inputs())),
        ("connection_start", numbered_seed_files("start", security_seeds::connection_starts())),
        ("authenticated_datagrams", random_seeds(6)),
        ("access_checks", random_seeds(12)),
        ("key_files", numbered_seed_files("file", security_seeds::key_files())),
        ("key_stores", numbered_seed_files("store", security_seeds::key_stores())),
    ])
}

fn txid(epoch: u64, counter: u64) -> Txid {
    Txid::new(Epoch::new(epoch), counter).unwrap()
}

fn membership() -> Arc<Membership> {
    let member = |id: u32| {
        let member = Member {
            kind: if id < 4 { MemberKind::Voter } else { MemberKind::Learner },
            incarnation: (id == 2).then_some(Incarnation::new(77)),
            ..Member::initial(format!("host{id}:4211"), format!("host{id}:4212"))
        };
        (NodeId::new(id), member)
    };
    Arc::new(Membership::initial((1..5).map(member).collect()))
}

fn entries() -> Vec<Entry> {
    let mut entries: Vec<Entry> = Vec::new();
    for (counter, command) in (1..).zip(commands()) {
        let after = entries.last().map_or(Position::ZERO, Entry::position);
        let origin = (counter % 2 == 0).then_some(RequestOrigin { boot: 3, seq: counter });
        let time = WallTime::from_millis(1_700_000_000_000 + counter);
        let body = EntryBody::Command(command.encode());
        entries.push(Entry::new(after, txid(1, counter), time, origin, body));
    }
    entries
}

fn commands() -> Vec<Command> {
    let path = |text: &str| Path::parse(text).unwrap();
    vec![
        Command::Set { path: path("a/b/c"), value: b"v".as_slice().into() },
        Command::Add { path: path("a/b"), value: b"".as_slice().into() },
        Command::Set { path: path("a"), value: [7; 90].as_slice().into() },
        Command::Delete { path: path("a/b/c"), recursive: false },
        Command::Delete { path: path("a"), recursive: true },
        Command::Set { path: path("ä/ö"), value: b"\0\xff".as_slice().into() },
    ]
}

fn tree() -> Store {
    let mut tree = Store::empty();
    for entry in entries() {
        let EntryBody::Command(command) = &entry.body else { continue };
        let _ = tree.apply(entry.position().meta(), command);
    }
    tree
}

fn tree_with_users() -> Store {
    let mut tree = Store::empty();
    tree.set_feature_level(ACCESS_FEATURE_LEVEL);
    let [log, _] = security_seeds::command_logs();
    for (command, number) in log.iter().zip(1..) {
        let meta = EntryMeta { revision: Revision::new(number), time: WallTime::from_millis(1) };
        let response = tree.apply(meta, &command.encode());
        assert!(!matches!(response, Response::Audited(_)), "{command:?}: {response:?}");
    }
    tree
}

fn numbered_seed_files(kind: &str, all: Vec<Vec<u8>>) -> SeedFiles {
    let name = |number| format!("{kind}-{number:02}");
    all.into_iter().enumerate().map(|(number, bytes)| (name(number), bytes)).collect()
}

fn datagram_seeds() -> SeedFiles {
    let vote = |peer_state| Vote {
        from: NodeId::new(2),
        cluster: Some(ClusterId::new(6)),
        list: membership().list_digest(),
        incarnation: Incarnation::new(77),
        stance: peer_state,
        round: Round::new(3),
        candidate: Candidate { epoch: Epoch::new(4), txid: txid(4, 9), node: NodeId::new(2) },
        own: Candidate { epoch: Epoch::new(4), txid: txid(4, 9), node: NodeId::new(2) },
        abstains: false,
        hears: true,
        membership: txid(1, 1),
        lives: BootTokens::first(BootToken::new(7)),
        stamp: ReplayStamp { boot: 7, seq: 1, asks: 8, answers: 9 },
    };
    let reject = |reason| Datagram::Rejected { from: NodeId::new(1), reason, omitted_members: 0 };
    let all = [
        Datagram::Vote(vote(PeerState::Looking)),
        Datagram::Vote(vote(PeerState::Following(Some(Epoch::new(4))))),
        Datagram::Vote(vote(PeerState::Leading(None))),
        reject(Rejection::WrongCluster { members: membership() }),
        reject(Rejection::NotMember { version: txid(1, 1) }),
    ];
    let raw = all.iter().map(|datagram| [&[0][..], &encode_datagram(datagram)].concat());
    let bodies = all.iter().map(|datagram| [&[1][..], &encode_datagram(datagram)[10..]].concat());
    [numbered_seed_files("raw", raw.collect()), numbered_seed_files("body", bodies.collect())]
        .concat()
}

fn peer_frame_seeds() -> SeedFiles {
    let (epoch, end) = (Epoch::new(1), entries().last().unwrap().position());
    let at = entries()[2].position();
    let mut tree = tree();
    tree.open_snapshot(ConnId::new(1));
    let (items, last) = tree.read_snapshot(ConnId::new(1), 1000);
    let mut stream = Vec::new();
    items.iter().for_each(|item| zabkeeper_core::zab::stream::encode_item(item, &mut stream));
    let digest = tree.digest();
    let head = SnapshotHeader { at, membership: membership(), digest, bytes: 700 };
    let body = commands()[0].encode();
    let all = [
        Message::LeaderInfo {
            epoch,
            version: Version::FIRST,
            commit: Txid::ZERO,
            client_addr: "host1:4213".into(),
            ping: Micros::millis(100),
            sync: Micros::millis(800),
        },
        Message::EpochAck(EpochAck {
            epoch,
            counted: true,
            current: epoch,
            last: at,
            base: Txid::ZERO,
            commit: at.txid,
            staged: None,
        }),
        Message::Truncate { to: at },
        Message::Snapshot(head),
        Message::SnapshotChunk { from: 0, bytes: stream.into(), last },
        Message::LogEntries { entries: entries() },
        Message::NewLeader { epoch, end },
        Message::UpToDate { epoch, commit: end.txid, full: false },
        Message::Propose { epoch, entries: entries() },
        Message::Ack { epoch, upto: end.txid },
        Message::Ping { epoch, nonce: 300, commit: end.txid, full: true },
        Message::Forward {
            requests: vec![ForwardedWrite { origin: RequestOrigin { boot: 1, seq: 2 }, body }],
        },
        Message::ReadIndexAck { id: 7, index: end.txid },
    ];
    let mut raw = vec![Vec::new()];
    let mut bodies = Vec::new();
    for message in &all {
        let mut bytes = Vec::new();
        peer::encode(message, Version::FIRST, &mut bytes);
        bodies.push([&[1][..], &bytes[10..]].concat());
        raw[0].extend_from_slice(&bytes);
        raw.push([&[0][..], &bytes].concat());
    }
    raw[0].insert(0, 0);
    let mut key_exchange = Vec::new();
    authenticated::encode_key_exchange(NodeId::new(2), &mut key_exchange);
    bodies.push([&[1][..], &key_exchange[10..]].concat());
    [numbered_seed_files("raw", raw), numbered_seed_files("body", bodies)].concat()
}

fn client_frame_seeds() -> SeedFiles {
    let path = Path::parse("a/b").unwrap();
    let list = Query::List {
        path: Path::root(),
        recursive: true,
        after: Some(path.clone()),
        limit: 10,
        with_values: true,
    };
    let linearizable = ReadLevel::Linearizable;
    let mut ops: Vec<Op> = commands().into_iter().map(Op::Write).collect();
    ops.push(Op::Read { query: Query::Get { path: path.clone() }, level: linearizable });
    ops.push(Op::Read { query: list.clone(), level: ReadLevel::Local(Revision::new(2)) });
    ops.push(Op::Status);
    let requests = ops.into_iter().zip(1..).map(|(op, id)| {
        let mut bytes = Vec::new();
        client::encode_request(&ClientRequest { id, timeout_ms: 5000, op }, &mut bytes);
        bytes
    });
    let tree = tree();
    let read =
        |query| RequestResult::Done { revision: Revision::new(6), response: tree.query(&query) };
    let results = [
        RequestResult::Unknown,
        RequestResult::Invalid("the key is empty".into()),
        read(Query::Get { path }),
        read(list),
    ];
    let replies = results.into_iter().zip(1..).map(|(result, id)| {
        let mut bytes = Vec::new();
        client::encode_reply(&ClientReply { id, result }, &mut bytes);
        bytes
    });
    let raw_and_body_inputs = |mode: u8, frames: Vec<Vec<u8>>| -> Vec<Vec<u8>> {
        let raw = frames.iter().map(|bytes| [&[mode, 0][..], bytes].concat());
        raw.chain(frames.iter().map(|b| [&[mode, 1][..], &b[10..]].concat())).collect()
    };
    let requests = numbered_seed_files("request", raw_and_body_inputs(0, requests.collect()));
    [requests, numbered_seed_files("reply", raw_and_body_inputs(1, replies.collect()))].concat()
}

/// The bodies of requests about users and roles, and of replies to them.
fn access_frame_seeds() -> SeedFiles {
    let tree = tree_with_users();
    let mut results: Vec<RequestResult<Response>> =
        [Refusal::TlsRequired, Refusal::AuthenticationRequired].map(RequestResult::Refused).into();
    let mut queries = vec![Query::Access(Box::new(AccessQuery::Identify(VerifiedIdentity::Admin)))];
    let mut inputs = Vec::new();
    for op in security_seeds::client_ops() {
        if let Op::Read { query, .. } = &op {
            queries.push(query.clone());
        }
        let mut bytes = Vec::new();
        client::encode_request(&ClientRequest { id: 1, timeout_ms: 5000, op }, &mut bytes);
        inputs.push([&[0, 1][..], &bytes[10..]].concat());
    }
    for query in queries {
        let response = tree.query(&Query::AsCaller(CallerId::Admin, Box::new(query)));
        results.push(RequestResult::Done { revision: Revision::new(6), response });
    }
    for result in results {
        let mut bytes = Vec::new();
        client::encode_reply(&ClientReply { id: 1, result }, &mut bytes);
        inputs.push([&[1, 1][..], &bytes[10..]].concat());
    }
    numbered_seed_files("access", inputs)
}

fn records() -> Vec<Record> {
    let entries = entries();
    let base = LogBase { at: entries[0].position(), membership: membership() };
    vec![
        Record::Promise(EpochPromise { epoch: Epoch::new(1), leader: NodeId::new(2) }),
        Record::Append { entries: entries.clone(), commit: txid(1, 1) },
        Record::Enter(Epoch::new(1)),
        Record::Truncate(entries[2].position()),
        Record::Prune(base.clone()),
        Record::Install { base, stage: 3, digest: Digest::new(9) },
        Record::Commit(txid(1, 1)),
        Record::Begin(BootTokens::first(BootToken::new(7))),
    ]
}

fn compressed_value_seeds() -> SeedFiles {
    let value = b"a line of text\n".repeat(600);
    let body = EntryBody::Command(value.clone().into());
    let txid = Txid::first(Epoch::new(1));
    let entries = vec![Entry::new(Position::ZERO, txid, WallTime::from_millis(1), None, body)];
    let mut record = Vec::new();
    CompressedCommands::compress(&entries).encode_record(entries, Txid::ZERO, &mut record);
    vec![("value".into(), compress(&value).unwrap().to_vec()), ("record".into(), record)]
}

fn journal_record_seeds() -> SeedFiles {
    let bytes = |record: &Record| {
        let mut bytes = Vec::new();
        record::encode(record, &mut bytes);
        bytes
    };
    let with_length = |bytes: &[u8]| {
        let length = u16::try_from(bytes.len()).unwrap().to_le_bytes();
        [&length[..], bytes].concat()
    };
    let head = record::SegmentHead {
        identity: Identity {
            list: membership().list_digest(),
            node: NodeId::new(1),
            incarnation: Incarnation::new(5),
        },
        initial_membership: membership(),
        promise: None,
        current_epoch: Epoch::ZERO,
        committed: Txid::ZERO,
        boot_tokens: BootTokens::first(BootToken::new(7)),
        has_entered_epoch: false,
        base: LogBase { at: Position::ZERO, membership: membership() },
        last: Position::ZERO,
    };
    let mut head_bytes = Vec::new();
    record::encode_head(&head, &mut head_bytes);
    let head_bytes = with_length(&head_bytes);
    let all: Vec<u8> = records().iter().flat_map(|record| with_length(&bytes(record))).collect();
    let singles = records();
    let singles =
        singles.iter().map(|record| [&head_bytes[..], &with_length(&bytes(record))].concat());
    [
        numbered_seed_files("all", vec![[&head_bytes[..], &all].concat()]),
        numbered_seed_files("one", singles.collect()),
    ]
    .concat()
}

fn journal_file_seeds() -> SeedFiles {
    let dir = tempfile::tempdir().unwrap();
    let options = Options { journal: JournalOptions { segment_bytes: 16 << 10 }, free_bytes: 0 };
    let bootstrap = BootstrapConfig {
        node: NodeId::new(1),
        membership: membership(),
        incarnation: Incarnation::new(5),
        secret: 6,
        life: BootToken::new(7),
    };
    let mut files = Vec::new();
    let read_newest_segment = || {
        let files = fs::read_dir(dir.path()).unwrap().flatten();
        let names = files.filter_map(|file| file.file_name().into_string().ok());
        let last = names.filter(|name| name.starts_with("journal-")).max().unwrap();
        let mut bytes = fs::read(dir.path().join(last)).unwrap();
        bytes.truncate(bytes.iter().rposition(|byte| *byte != 0).unwrap() + 1);
        bytes
    };
    let mut store = storage::open(dir.path(), &options, &bootstrap).unwrap().store;
    files.push(read_newest_segment());
    for record in records().iter().take(5) {
        store.append(record).unwrap();
        store.flush().unwrap();
    }
    files.push(read_newest_segment());
    store.close().unwrap();
    files.push(read_newest_segment());
    numbered_seed_files("file", files)
}

fn configuration_seeds() -> SeedFiles {
    let server = |peers: &str| {
        format!(
            r#"{{"Host": {{"ElectionAddr": "localhost:5001", "MessageAddr": "localhost:5002",
 "RequestAddr": "localhost:5003"}}, "Peer": [{peers}]}}"#
        )
    };
    let peer = r#"{"ElectionAddr": "localhost:6001", "MessageAddr": "localhost:6002"}"#;
    let texts = [
        server(peer),
        server(""),
        server(&[peer, peer].join(", ")),
        r#"{"Peer": [{"RequestAddr": "localhost:5003"}, {"RequestAddr": "[::1]:6003"}]}"#.into(),
        r#"{"Host": 7, "Peer": {}, "x": [null, true, 1e400, "\ud800"]}"#.into(),
    ];
    let texts = texts.into_iter().map(String::into_bytes);
    numbered_seed_files("file", texts.chain([security_seeds::configuration()]).collect())
}

fn snapshot_seeds(kind: &str, mut tree: Store) -> SeedFiles {
    tree.open_snapshot(ConnId::new(1));
    let (items, _) = tree.read_snapshot(ConnId::new(1), 10_000);
    let all: Vec<Vec<u8>> = items
        .iter()
        .map(|item| [length_prefixed(&item.key), length_prefixed(&item.value)].concat())
        .collect();
    let mut backwards = all.clone();
    backwards.reverse();
    numbered_seed_files(kind, vec![all.concat(), backwards.concat(), all[1..].concat()])
}

fn tree_command_seeds() -> SeedFiles {
    let all: Vec<Vec<u8>> =
        commands().iter().map(|command| length_prefixed(&command.encode())).collect();
    let mut inputs = all.clone();
    inputs.push(all.concat());
    let encode =
        |log: Vec<Command>| log.iter().flat_map(|it| length_prefixed(&it.encode())).collect();
    let zookeeper = zookeeper_seeds::command_logs().into_iter().map(encode).collect();
    let users = security_seeds::command_logs().map(encode).into();
    [
        numbered_seed_files("commands", inputs),
        numbered_seed_files("zookeeper", zookeeper),
        numbered_seed_files("undelete", vec![encode(zookeeper_seeds::undelete_log())]),
        numbered_seed_files("users", users),
    ]
    .concat()
}

/// Logs of commands, with a new pair or one kind of damage after the second command.
fn history_file_seeds() -> SeedFiles {
    let mut block = vec![250, 2];
    let body = EntryBody::Membership(membership());
    let entry = Entry::new(Position::ZERO, txid(1, 1), WallTime::from_millis(1), None, body);
    record::encode(&Record::append(vec![entry]), &mut block);
    let steps = (240..250).map(|kind| vec![kind, 3, 1]).chain([block]);
    let logs = zookeeper_seeds::command_logs().into_iter().chain(security_seeds::command_logs());
    let inputs = steps.zip(logs.cycle()).map(|(step, log)| {
        let mut parts: Vec<_> = log.iter().map(|it| length_prefixed(&it.encode())).collect();
        parts.insert(2, length_prefixed(&step));
        parts.concat()
    });
    numbered_seed_files("steps", inputs.collect())
}

/// Creates random inputs for the targets that derive their choices from the input.
fn random_seeds(count: usize) -> SeedFiles {
    let mut rng = Rng::new(1);
    let inputs = (0..count).map(|number| {
        let length = 100 << (number % 5);
        (0..length).map(|_| rng.next_u64() as u8).collect()
    });
    numbered_seed_files("random", inputs.collect())
}
