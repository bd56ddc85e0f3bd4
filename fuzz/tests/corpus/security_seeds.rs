//! Seeds with TLS, users and roles. None contains a private key or a token that is valid anywhere.

use zabkeeper_core::types::{ReadLevel, Revision, SessionId};
use zabkeeper_tree::api::{
    AccessCommand, AccessMode, AccessName, AccessQuery, Attachment, CallerId, Command, Credential,
    Grant, Op, Path, Permission, Query, Secret, SessionCommand, SessionSeq, Token, TokenDigest,
    UserId,
};

fn name(text: &str) -> AccessName {
    AccessName::parse(text).unwrap()
}

fn path(text: &str) -> Path {
    Path::parse(text).unwrap()
}

/// Every kind of change, in an order in which all succeed from revision 1 on.
fn access_commands() -> Vec<Command> {
    let grants = |permission| vec![Grant { prefix: path("a"), permission }];
    let (user, role) = (|| name("bob"), || name("red"));
    let certificate_names = vec!["a.example".to_owned()];
    let token = Some(TokenDigest::new([1; 32]));
    let commands = [
        AccessCommand::AddRole { role: role(), grants: grants(Permission::Write) },
        AccessCommand::AddUser { user: user(), roles: vec![role()], certificate_names, token },
        AccessCommand::SetMode(AccessMode::On),
        AccessCommand::AddToken { user: user(), token: TokenDigest::new([2; 32]) },
        AccessCommand::RevokeToken { user: user(), token_id: Revision::new(2) },
        AccessCommand::SetCertificateNames { user: user(), certificate_names: Vec::new() },
        AccessCommand::AddGrants { role: role(), grants: grants(Permission::Read) },
        AccessCommand::RemoveGrants { role: role(), grants: grants(Permission::Write) },
        AccessCommand::RevokeRole { user: user(), role: role() },
        AccessCommand::GrantRole { user: user(), role: role() },
        AccessCommand::DeleteUser { user: user() },
        AccessCommand::DeleteRole { role: role() },
    ];
    commands.into_iter().map(|command| Command::Access(Box::new(command))).collect()
}

const SECRET: Secret = Secret::new([7; Secret::BYTES]);
const ATTACHMENT: Attachment = Attachment { session: SessionId::new(4), since: Revision::new(4) };

/// Logs whose commands all succeed. The first leaves a user with a session in the state.
pub(crate) fn command_logs() -> [Vec<Command>; 2] {
    let as_admin = |command| Command::AsCaller(CallerId::Admin, Box::new(command));
    let token = Credential::Token { user: UserId(Revision::new(2)), token_id: Revision::new(2) };
    let as_user = |command| Command::WithCredential(token, Box::new(command));
    let changes: Vec<Command> = access_commands().into_iter().map(as_admin).collect();
    let set = Command::Set { path: path("a/b"), value: b"v".as_slice().into() };
    let seq = SessionSeq { attachment: ATTACHMENT, sequence: 1, first_unacked: 1 };
    let session = [
        Command::Session(SessionCommand::Open {
            secret: SECRET,
            timeout: 2_000,
            stores_results: true,
        }),
        Command::Session(SessionCommand::Claim { attachment: ATTACHMENT, secret: SECRET }),
        Command::Sequenced(seq, Box::new(set)),
    ];
    [changes[..3].iter().cloned().chain(session.map(as_user)).collect(), changes]
}

pub(crate) fn client_ops() -> Vec<Op> {
    let queries = [
        AccessQuery::Users { from: Some(name("bob")), limit: 5 },
        AccessQuery::Roles { from: None, limit: 5 },
        AccessQuery::Explain {
            user: name("bob"),
            permission: Permission::Write,
            path: path("a/b"),
        },
    ];
    let read = |it| Op::Read { query: Query::Access(Box::new(it)), level: ReadLevel::Linearizable };
    let claim = Command::Session(SessionCommand::Claim { attachment: ATTACHMENT, secret: SECRET });
    let writes = access_commands().into_iter().chain([claim]).map(Op::Write);
    let authenticate = [Some(Token::new([0; 32])), None].map(Op::Authenticate);
    writes.chain(queries.map(read)).chain(authenticate).collect()
}

pub(crate) fn configuration() -> Vec<u8> {
    br#"{"Host": {"ElectionAddr": "localhost:5001", "MessageAddr": "localhost:5002",
 "RequestAddr": "localhost:5003"}, "Peer": [], "Tls": {"Ca": "ca.crt", "Cert": "node.crt",
 "Key": "node.key", "Mode": "allow", "Ensemble": "main", "NodeNames": ["a.example"],
 "ClientCa": "clients.crt", "Admins": ["spiffe://example/admin"], "ReloadMs": 50}}"#
        .to_vec()
}

/// The shortest ClientHello that a node answers with its certificate.
fn client_hello() -> Vec<u8> {
    let with_length = |bytes: &[u8]| [&(bytes.len() as u16).to_be_bytes()[..], bytes].concat();
    let extension = |kind: u8, body: &[u8]| [&[0, kind][..], &with_length(body)].concat();
    let x25519_share = [&[0, 0x1d][..], &with_length(&[9; 32])].concat();
    let extensions = [
        extension(43, &[2, 3, 4]),               // supported_versions
        extension(10, &with_length(&[0, 0x1d])), // supported_groups
        extension(13, &with_length(&[4, 3])),    // signature_algorithms
        extension(51, &with_length(&x25519_share)),
    ];
    let cipher_suites = with_length(&[0x13, 1]);
    let extensions = with_length(&extensions.concat());
    let body = [&[3, 3][..], &[7; 32], &[0], &cipher_suites, &[1, 0], &extensions].concat();
    let message = [&[1, 0][..], &with_length(&body)].concat();
    [&[0x16, 3, 1][..], &with_length(&message)].concat()
}

pub(crate) fn connection_starts() -> Vec<Vec<u8>> {
    let hello = client_hello();
    // Announces the longest message. The second half of the input is a record that continues it.
    let record = [0x16, 3, 1, 0, 6, 1, 0, 0xff, 0xff, 3, 3];
    let mut inputs = vec![
        [&[0][..], &hello].concat(),
        [&[1][..], &hello].concat(),
        [&[4][..], &record, &record].concat(),
        [&[0][..], b"GET /livez HTTP/1.1\r\n\r\n"].concat(),
    ];
    for mode in [2, 3] {
        for certificate in 0..4 {
            inputs.push([&[mode, certificate, 0, 0, 0, 1][..], &[b'x'; 100]].concat());
        }
        for [low, high] in [40_u16, 700, 1_200].map(u16::to_le_bytes) {
            inputs.push([&[mode, 0, low, high, 1, 1][..], &[b'x'; 200]].concat());
        }
    }
    inputs
}

/// The target replaces the bytes from 0xf8 on with files that it generates, and with changes to
/// them.
pub(crate) fn key_files() -> Vec<Vec<u8>> {
    let inputs: [&[u8]; 8] = [
        b"\xf8",
        b"\xf9\xfa",
        b"comment\r\n\xfa\xf8subject=x\n\xf9",
        b"\xf9\xfb",
        b"\xf9\xfc\x00\x01A\xfc\x80\x01B\xfa\xfc\x70\x00C",
        b"\xf8\xfc\x40\x01A\xfc\xc0\x00B\xfc\x90\x01z",
        b"\xff\xfe-\0-\0-\0-\0-\0B\0E\0G\0I\0N\0 \0",
        b"\x30\x82\x01\x02\x02\x01\x03",
    ];
    let token = format!("zkt_{}\n", "0".repeat(64)).into_bytes();
    inputs.into_iter().map(<[u8]>::to_vec).chain([token]).collect()
}

/// The target adds the digest of a JKS store again. PKCS12 stores without a MAC survive changes.
pub(crate) fn key_stores() -> Vec<Vec<u8>> {
    let dir = concat!(env!("CARGO_MANIFEST_DIR"), "/../server/tests/key_stores");
    let seed = |name: &str| {
        let mut bytes = std::fs::read(format!("{dir}/{name}")).unwrap();
        let is_jks = name.ends_with(".jks");
        if is_jks {
            bytes.truncate(bytes.len() - ring::digest::SHA1_OUTPUT_LEN);
        }
        [vec![u8::from(is_jks)], bytes].concat()
    };
    ["keytool.jks", "trust.jks", "plain.p12", "no-mac.p12", "openssl-legacy.p12"].map(seed).into()
}
