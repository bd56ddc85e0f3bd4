use super::lists::MAX_REPLY_BYTES;
use super::*;
use crate::{ConnStats, Opcode};
use std::iter;
use zabkeeper_core::types::{NodeId, Revision, SessionId, WallTime};
use zabkeeper_core::zab::{Member, Membership};
use zabkeeper_tree::api::{Path, ZkWatchCounts};

/// A node with `list_len` equal entries in each list.
struct TestNode {
    mode: Option<Mode>,
    list_len: usize,
    stats: ConnStats,
    membership: Membership,
}

fn node(mode: Option<Mode>, list_len: usize) -> TestNode {
    let stats = ConnStats {
        received: 5,
        sent: 4,
        queued: 1,
        last_opcode: Some(Opcode::GetData),
        last_xid: Some(16),
        last_zxid: 255,
    };
    let members = [(1, "a"), (2, "[::1]")].map(|(id, host)| {
        (NodeId::new(id), Member::initial(format!("{host}:3888"), format!("{host}:2888")))
    });
    TestNode { mode, list_len, stats, membership: Membership::initial(members.into()) }
}

fn latency() -> Latency {
    let mut latency = Latency::default();
    for micros in [5_500, 1_200, 2_600] {
        latency.record(micros);
    }
    latency
}

impl WordSource for TestNode {
    fn release(&self) -> &str {
        "1.2.3"
    }

    fn summary(&self) -> Option<Summary> {
        Some(Summary {
            mode: self.mode?,
            zxid: Revision::new(255),
            latency: latency(),
            packets_received: 5,
            packets_sent: 4,
            connections: self.list_len,
            outstanding_requests: 1,
            znodes: 7,
            sessions: self.list_len,
            watches: ZkWatchCounts { connections: 1, paths: 2, watches: 3, bytes: 400 },
        })
    }

    fn resources(&self) -> Resources {
        let followers = FollowerCounts {
            connected: 4,
            connected_voters: 3,
            synced_voters: 2,
            synced_learners: 1,
        };
        Resources { followers, ..Resources::default() }
    }

    fn settings(&self) -> Settings {
        Settings { tick_millis: 100, sync_millis: 950, ..Settings::default() }
    }

    fn membership(&self) -> &Membership {
        &self.membership
    }

    fn environment(&self) -> Environment {
        Environment::default()
    }

    fn clients(&self) -> impl Iterator<Item = Client<'_>> {
        let session = Some(ClientSession {
            id: SessionId::new(26),
            timeout_millis: 4_000,
            connected_at: WallTime::from_millis(10),
            last_reply_at: WallTime::from_millis(20),
            latency: latency(),
        });
        let client = Client { addr: ([10, 0, 0, 1], 99).into(), stats: &self.stats, session };
        iter::repeat_n(client, self.list_len)
    }

    fn sessions(&self) -> impl Iterator<Item = (SessionId, u64)> {
        iter::repeat_n((SessionId::new(26), 4_000), self.list_len)
    }

    fn ephemerals(&self) -> impl ExactSizeIterator<Item = (SessionId, impl Iterator<Item = Path>)> {
        let paths = iter::repeat_n(Path::parse("/a/b").unwrap(), self.list_len);
        iter::repeat_n((SessionId::new(26), paths), self.list_len)
    }
}

fn reply(word: &[u8; 4], node: &TestNode) -> String {
    render(*word, &Whitelist::all(), node)
}

#[test]
fn lists_have_the_format_of_zookeeper() {
    let node = node(Some(Mode::Follower), 1);
    let stat = "Zookeeper version: 3.8.0-zabkeeper-1.2.3, built on 1970-01-01 00:00 UTC\n\
                Clients:\n /10.0.0.1:99[1](queued=1,recved=5,sent=4)\n\n\
                Latency min/avg/max: 1/3.100/6\nReceived: 5\nSent: 4\nConnections: 1\n\
                Outstanding: 1\nZxid: 0xff\nMode: follower\nNode count: 7\n";
    assert_eq!(reply(b"stat", &node), stat);
    let cons = " /10.0.0.1:99[1](queued=1,recved=5,sent=4,sid=0x1a,lop=GETD,est=10,to=4000,\
                lcxid=0x10,lzxid=0xff,lresp=20,llat=2,minlat=1,avglat=3,maxlat=6)\n\n";
    assert_eq!(reply(b"cons", &node), cons);
    let dump = "SessionTracker dump:\nGlobal Sessions(1):\n0x1a\t4000ms\n\
                ephemeral nodes dump:\nSessions with Ephemerals (1):\n0x1a:\n\t/a/b\n\
                Connections dump:\nConnections Sets (1)/(1):\n\tip: /10.0.0.1:99 sessionId: 0x1a\n";
    assert_eq!(reply(b"dump", &node), dump);
    assert_eq!(reply(b"wchs", &node), "1 connections watching 2 paths\nTotal watches:3\n");
}

#[test]
fn only_a_leader_reports_followers_and_only_an_ensemble_its_limits() {
    let leader = reply(b"mntr", &node(Some(Mode::Leader), 0));
    assert!(leader.starts_with("zk_version\t3.8.0-"), "{leader}");
    assert!(leader.contains("zk_learners\t4\nzk_followers\t3\nzk_synced_followers\t2\n"));
    assert!(!reply(b"mntr", &node(Some(Mode::Follower), 0)).contains("followers"));
    let observer = reply(b"conf", &node(Some(Mode::Observer), 0));
    assert!(observer.contains("\nsyncLimit=10\n") && observer.contains("\npeerType=1\n"));
    assert!(!reply(b"conf", &node(Some(Mode::Standalone), 0)).contains("syncLimit"));
}

#[test]
fn members_are_listed_and_counted() {
    let node = node(Some(Mode::Leader), 0);
    let members = "\nmembership: \nserver.1=a:2888:3888:participant\n\
                   server.2=[::1]:2888:3888:participant\nversion=0\n";
    assert!(reply(b"conf", &node).ends_with(members));
    assert!(reply(b"mntr", &node).contains("\nzk_quorum_size\t2\n"));
}

#[test]
fn node_that_does_not_serve_says_so() {
    let node = node(None, 1);
    assert_eq!([b"ruok", b"isro"].map(|word| reply(word, &node)), ["imok", "null"]);
    assert!(reply(b"envi", &node).starts_with("Environment:\nzookeeper.version=3.8.0-"));
    for word in [b"srvr", b"stat", b"mntr", b"conf", b"cons", b"wchs", b"dump"] {
        assert_eq!(reply(word, &node), NOT_SERVING);
    }
}

#[test]
fn default_whitelist_reveals_no_clients_or_keys() {
    let node = node(Some(Mode::Leader), 1);
    let refusal = "cons is not executed because it is not in the whitelist.\n";
    assert_eq!(render(*b"cons", &Whitelist::default(), &node), refusal);
    for word in Word::ALL {
        let bytes = word.name().as_bytes().try_into().unwrap();
        let text = render(bytes, &Whitelist::default(), &node);
        assert!(!text.contains("10.0.0.1") && !text.contains("/a/b"), "{text}");
    }
    let refusal = "wchc is not executed because Zabkeeper does not implement it. `zabkeeper top` \
                   shows requests and watches, and `zabkeeper du` shows sizes.\n";
    assert_eq!(reply(b"wchc", &node), refusal);
    assert_eq!(Whitelist::parse(["wchc", "ruok"]).unwrap().to_string(), "ruok");
    assert_eq!(Whitelist::parse(["*"]), Ok(Whitelist::all()));
}

#[test]
fn endless_lists_are_cut_off() {
    let node = node(Some(Mode::Leader), usize::MAX);
    for (word, list_count) in [(b"stat", 1), (b"cons", 1), (b"dump", 3)] {
        let text = reply(word, &node);
        assert!(text.len() < MAX_REPLY_BYTES + 1_000, "{}", text.len());
        assert_eq!(text.matches("omitted").count(), list_count);
    }
}
