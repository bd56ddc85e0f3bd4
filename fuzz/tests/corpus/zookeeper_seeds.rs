//! Valid input for the targets that read ZooKeeper's formats.

use zabkeeper_core::types::{ClusterId, Revision, SessionId};
use zabkeeper_tree::api::{
    Acl, AclEntry, Attachment, Command, Op, Path, Permissions, Secret, SessionCommand, SessionSeq,
    UndeleteAction, UndeleteKey, UndeleteLifetime, ZkCommand, ZkId, ZkIds, ZkRequest,
};
use zabkeeper_zookeeper::client::{
    AclItem, ConnectRequest, Create, CreateFlags, Request, SaslProof, SetWatches,
};
use zabkeeper_zookeeper::jute::LENGTH_BYTES;
use zabkeeper_zookeeper::{Codec, Decoded, Opcode, digest_id};

const PASSWORD: Secret = Secret::new([7; Secret::BYTES]);

fn create(path: &str, flags: CreateFlags) -> Request {
    Request::Create(Create { ttl_millis: 5, ..Create::new(path, Some(b"v".into()), flags) })
}

fn set_data(path: &str) -> Request {
    Request::SetData { path: path.into(), data: None, version: -1 }
}

fn delete(path: &str) -> Request {
    Request::Delete { path: path.into(), version: -1 }
}

fn get_data(path: &str) -> Request {
    Request::GetData { path: path.into(), watch: true }
}

fn get_children(path: &str) -> Request {
    Request::GetChildren { path: path.into(), watch: true }
}

fn node_requests() -> Vec<Request> {
    vec![
        create("/a", CreateFlags::Container),
        create("/a/", CreateFlags::EphemeralSequential),
        create("/a/t", CreateFlags::Ttl),
        set_data("/a/t"),
        Request::GetChildren2 { path: "/a".into(), watch: true },
        Request::GetEphemerals { prefix: "/a".into() },
        Request::GetAllChildrenNumber { path: "/".into() },
        get_data("/zookeeper/config"),
        Request::Sync { path: "/".into() },
        delete("/a/t"),
        Request::Ping,
        Request::CloseSession,
    ]
}

fn watch_requests() -> Vec<Request> {
    let paths = || vec!["/a".to_owned(), "/b".to_owned()];
    vec![
        Request::Exists { path: "/a".into(), watch: true },
        Request::AddWatch { path: "/".into(), is_recursive: true },
        create("/a", CreateFlags::Persistent),
        get_data("/a"),
        get_children("/a"),
        set_data("/a"),
        Request::SetWatches(SetWatches {
            data: paths(),
            exists: paths(),
            children: paths(),
            persistent: paths(),
            ..SetWatches::default()
        }),
        Request::CheckWatches { path: "/a".into(), watch_type: 1 },
        Request::RemoveWatches { path: "/b".into(), watch_type: 3 },
        delete("/a"),
    ]
}

fn multi_requests() -> Vec<Request> {
    let check = Request::Check { path: "/a".into(), version: 1 };
    vec![
        get_children("/"),
        Request::Multi(vec![create("/a", CreateFlags::Persistent), set_data("/a"), check]),
        Request::Multi(vec![create("/a/b", CreateFlags::Ephemeral), delete("/a"), set_data("/")]),
        Request::MultiRead(vec![get_data("/a"), get_children("/a"), get_data("/a/b")]),
    ]
}

fn acl_requests() -> Vec<Request> {
    let acl = vec![
        AclItem::new(Permissions::ALL, "auth", ""),
        AclItem::new(Permissions::READ, "ip", "127.0.0.0/8"),
    ];
    let other = vec![AclItem::new(Permissions::ALL, "digest", &digest_id(b"b:2"))];
    let create = Create::new("/a", None, CreateFlags::Ephemeral);
    vec![
        Request::Auth { scheme: "digest".into(), credentials: b"a:1".into() },
        Request::WhoAmI,
        Request::Create(Create { opcode: Opcode::Create2, acl, ..create }),
        Request::GetAcl { path: "/a".into() },
        get_data("/a"),
        Request::SetAcl { path: "/a".into(), acl: other, version: 0 },
        set_data("/a"),
        delete("/a"),
    ]
}

fn sasl_requests() -> Vec<Request> {
    // The nonce that the target's codec derives from its password.
    let challenge = br#"realm="zk-sasl-md5",nonce="fui5tENRWAjcbi/N0mBs+Gd6Oz0=""#;
    let proof = SaslProof::new(challenge, "a", "1", [1; 16]).unwrap();
    let acl = vec![
        AclItem::new(Permissions::ALL, "auth", ""),
        AclItem::new(Permissions::READ, "sasl", "b/host@REALM"),
        AclItem::new(Permissions::READ, "x509", r#"CN="b,c"+UID=d\,e,1.2.3=#0c0161"#),
    ];
    vec![
        Request::Sasl { token: Vec::new() },
        Request::Sasl { token: proof.token().to_vec() },
        Request::Auth { scheme: "x509".into(), credentials: Vec::new() },
        Request::WhoAmI,
        Request::Create(Create { acl, ..Create::new("/a", None, CreateFlags::Persistent) }),
        get_data("/a"),
        Request::Sasl { token: Vec::new() },
    ]
}

fn scripts() -> [Vec<Request>; 4] {
    [node_requests(), watch_requests(), multi_requests(), acl_requests()]
}

fn handshake(request: &ConnectRequest) -> Vec<u8> {
    let mut packet = Vec::new();
    request.encode(&mut packet);
    packet
}

fn packets(script: &[Request]) -> impl Iterator<Item = Vec<u8>> {
    script.iter().zip(1..).map(|(request, xid)| {
        let mut packet = Vec::new();
        request.encode(xid, &mut packet);
        packet
    })
}

pub(crate) fn length_prefixed(bytes: &[u8]) -> Vec<u8> {
    [&[u8::try_from(bytes.len()).unwrap()][..], bytes].concat()
}

pub(crate) fn packet_inputs() -> Vec<Vec<u8>> {
    let new = ConnectRequest::new(10_000);
    let resume = ConnectRequest { session_id: 1, read_only: None, ..new.clone() };
    let mut inputs = vec![b"\0\0ruok\n".to_vec()];
    for connect in [new, resume] {
        let requests: Vec<u8> = packets(&multi_requests()).flatten().collect();
        inputs.push([vec![0, 6], handshake(&connect), requests].concat());
    }
    let plain_scripts = scripts().map(|script| (1, script));
    for (flags, script) in plain_scripts.into_iter().chain([(3, sasl_requests())]) {
        let framed = packets(&script).flat_map(|packet| length_prefixed(&packet[LENGTH_BYTES..]));
        inputs.push([flags, 30].into_iter().chain(framed).collect());
    }
    inputs
}

/// The commands that the service would log for each script. The first one opens the session.
pub(crate) fn command_logs() -> Vec<Vec<Command>> {
    scripts().iter().map(|script| command_log(script)).collect()
}

/// Undeletes keys among the nodes of a script, before its session ends.
pub(crate) fn undelete_log() -> Vec<Command> {
    let id = ZkId::imported("sasl", "u");
    let acl = Acl::new(vec![AclEntry { permissions: Permissions::READ, id }]);
    let key =
        |path, action| UndeleteKey { path: Path::parse(path).unwrap(), next_sequence: 3, action };
    let creation = |lifetime| UndeleteAction::Create {
        data: None,
        acl: acl.clone(),
        version: 1,
        acl_version: 2,
        lifetime,
    };
    let overwrite =
        UndeleteAction::Overwrite { data: None, acl: acl.clone(), expected: Revision::new(2) };
    let keys = vec![
        key("", UndeleteAction::Keep),
        key("a", overwrite),
        key("a/u", creation(UndeleteLifetime::TimeToLive(5))),
        key("b", creation(UndeleteLifetime::ZooKeeperContainer)),
        key("b/c", creation(UndeleteLifetime::Persistent)),
    ];
    let mut log = command_log(&node_requests());
    log.insert(3, Command::Undelete(keys));
    log
}

fn command_log(script: &[Request]) -> Vec<Command> {
    let attachment = Attachment { session: SessionId::new(1), since: Revision::new(1) };
    let (secret, timeout_millis, cluster) = (PASSWORD, 10_000, ClusterId::new(6));
    let mut codec = Codec::new(Default::default(), [127, 0, 0, 1].into(), PASSWORD);
    let mut ids = ZkIds::default();
    let mut log = vec![Command::ZooKeeper(ZkCommand::Open { secret, timeout_millis, cluster })];
    for packet in [handshake(&ConnectRequest::new(10_000))].into_iter().chain(packets(script)) {
        let Ok(Decoded::Request { request, .. }) = codec.decode(&packet) else {
            panic!("not a request: {packet:?}")
        };
        match request.op {
            Ok(Op::ZooKeeper(ZkRequest::SetIds(new_ids))) => ids = new_ids,
            Ok(Op::ZooKeeper(ZkRequest::Write(ops))) => {
                let sequence = log.len() as u64;
                let seq = SessionSeq { attachment, sequence, first_unacked: sequence };
                let write = Command::ZooKeeper(ZkCommand::Write { ids: ids.clone(), ops });
                log.push(Command::Sequenced(seq, Box::new(write)));
            }
            Ok(Op::ZooKeeper(ZkRequest::CloseSession)) => {
                log.push(Command::Session(SessionCommand::End(attachment)));
            }
            _ => {}
        }
    }
    let session = attachment.session;
    let last_zxid_seen = attachment.since;
    let resume = ZkCommand::Resume { session, secret, timeout_millis, cluster, last_zxid_seen };
    log.push(Command::ZooKeeper(resume));
    log
}

pub(crate) fn config_inputs() -> Vec<Vec<u8>> {
    let ensemble = "# ä\ntickTime = 2000\ndataDir:/d\\u00e9\nclientPort 2181\n\
                    4lw.commands.whitelist=ruok, \\\r\n  mntr\nserver.1=a:2888:3888;2181\n\
                    server.2=[::1]:1:2|b:3:4:observer;[::]:5\n";
    let utf16 = format!("\u{feff}{ensemble}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    let standalone = "dataDir=d\nclientPortAddress=::1\nminSessionTimeout=1\nmaxClientCnxns=0\n";
    let secure = "dataDir=d\nsecureClientPort=2281\nssl.clientAuth=want\nssl.protocol=TLSv1.2\n\
                  ssl.keyStore.location=k.pem\nssl.trustStore.location=t\nssl.trustStore.type=JKS\n\
                  authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider\n";
    let sasl_users = "\u{feff}# users\r\na:1\nb : \"ä:2\"\n";
    let unsupported = b"! \xe4\nweight.1=2\n";
    vec![
        ensemble.into(),
        utf16,
        standalone.into(),
        unsupported.into(),
        secure.into(),
        sasl_users.into(),
    ]
}
