//! Writes and checks the data of feature level 4: users, roles, ACLs, and sessions of ZooKeeper's
//! clients. Recorded data depends on the names and values here, so they must not change.

use crate::cli_support::TEST_TIMEOUT;
use crate::support::TestEnsemble;
use crate::tls_client::TlsClient;
use serde_json::json;
use std::assert_matches;
use std::fs;
use std::path::Path;
use zabkeeper_client::kv::{self, Client, Options};
use zabkeeper_client::{Tls, parse_token};
use zabkeeper_tree::api::Permissions;
use zabkeeper_zookeeper::client::{AclItem, Create, CreateFlags, Request, Response};

/// Each user has a certificate, a token, a revoked token, and a role on the key with its name.
pub(crate) const USERS: [&str; 2] = ["billing", "search"];

const NO_AUTH: i32 = -102;
const LOGIN: &str = "alice:wonder";
const LOGIN_DIGEST: &str = "alice:8y0lhh/7xkdEiwhX7vo9i+/Nmzc=";

fn private_acl() -> Vec<AclItem> {
    vec![
        AclItem::new(Permissions::ALL, "digest", LOGIN_DIGEST),
        AclItem::new(Permissions::READ, "ip", "10.0.0.0/8"),
    ]
}

/// Starts a node that requires TLS from a recorded backup.
pub(crate) fn restore(program: &Path, recording: &Path, backup: &str) -> TestEnsemble {
    let mut ensemble = TestEnsemble::builder().nodes(1).program(program).build();
    ensemble.require_tls(recording);
    ensemble[0].restore(recording.join(backup));
    ensemble.start_all();
    ensemble
}

/// Adds a user with its znodes and its session, and saves its secrets.
pub(crate) fn write(ensemble: &TestEnsemble, recording: &Path, user: &str) {
    let run = |args: &[&str]| ensemble.json(args).remove(0);
    run(&["role", "add", user, &format!("read,write,watch:/{user}"), "read:/app"]);
    let revoked = run(&["user", "add", user, "--role", user]);
    let valid = run(&["user", "token", "add", user]);
    run(&["user", "token", "revoke", user, &revoked["token_id"].to_string()]);
    run(&["user", "certificate-names", user, &format!("{user}.example.com")]);
    run(&["set", user, "public"]);
    run(&["access", "on"]);
    ensemble.settled();

    let mut client = TlsClient::open(ensemble, 0, user);
    client.log_in(LOGIN);
    let create = |name, flags| Create::new(format!("/{user}/{name}"), Some(b"v".to_vec()), flags);
    let thirty_years_millis = 30 * 365 * 24 * 3_600_000;
    let creates = [
        Create { acl: private_acl(), ..create("created-private", CreateFlags::Persistent) },
        Create { data: None, ..create("made-private", CreateFlags::Persistent) },
        create("lock", CreateFlags::Ephemeral),
        create("job-", CreateFlags::PersistentSequential),
        create("container", CreateFlags::Container),
        Create { ttl_millis: thirty_years_millis, ..create("ttl", CreateFlags::Ttl) },
    ];
    let response = client.call(&Request::Multi(creates.map(Request::Create).into()));
    let is_created = |it: &Response| matches!(it, Response::Created(..));
    assert_matches!(&response, Response::Multi(all) if all.iter().all(is_created));
    let path = format!("/{user}/made-private");
    let response = client.call(&Request::SetAcl { path, acl: private_acl(), version: 0 });
    assert_matches!(response, Response::Stat(_));

    let secrets =
        json!({"token": valid["token"], "revoked": revoked["token"], "session": client.session()});
    fs::write(recording.join(format!("{user}.json")), format!("{secrets}\n"))
        .expect("it is written");
}

fn secret<T: serde::de::DeserializeOwned>(recording: &Path, user: &str, name: &str) -> T {
    let text = fs::read_to_string(recording.join(format!("{user}.json"))).expect("the secrets");
    let mut secrets: serde_json::Value = serde_json::from_str(&text).expect("JSON");
    serde_json::from_value(secrets[name].take()).expect("a secret")
}

/// Checks that ZooKeeper's clients can resume the recorded sessions.
pub(crate) fn check_sessions(ensemble: &TestEnsemble, recording: &Path) {
    for user in USERS {
        let (id, password) = secret(recording, user, "session");
        TlsClient::resume(ensemble, user, id, password).assert_owns(&format!("/{user}/lock"));
    }
}

/// Checks that the recorded tokens, certificates, roles and ACLs allow exactly what they did.
pub(crate) fn check_permissions(ensemble: &TestEnsemble, recording: &Path) {
    for (user, other) in USERS.into_iter().zip(USERS.into_iter().rev()) {
        // With only the CA's file in the directory, the client presents no certificate.
        let with_token = |name| {
            let token = parse_token(&secret::<String>(recording, user, name)).expect("a token");
            let tls = Tls::from_dir(recording.join("tls/certs")).expect("a CA").token(token);
            let options = Options::new(&ensemble.endpoints()).expect("endpoints").tls(tls);
            Client::open(options.timeout(TEST_TIMEOUT)).expect("a client")
        };
        let client = with_token("token");
        assert_eq!(client.get(user).expect("a read").expect("a key").text(), Some("public"));
        assert_eq!(client.get(other), Err(kv::Error::PermissionDenied));
        assert_eq!(client.set("app/set", ""), Err(kv::Error::PermissionDenied));
        let refused = with_token("revoked").get(user);
        assert_matches!(refused, Err(kv::Error::Authentication(_)));

        let paths = ["created-private", "made-private"].map(|name| format!("/{user}/{name}"));
        for path in &paths {
            assert_eq!(client.get(path), Err(kv::Error::PermissionDenied));
        }
        let mut client = TlsClient::open(ensemble, 0, user);
        assert_eq!(client.call(&get_data(&format!("/{other}"))), Response::Error(NO_AUTH));
        check_private(&mut client, &paths);
    }
}

/// Checks the session, the ACLs and the null value of the data in `0.3.0/zookeeper`.
pub(crate) fn check_converted(ensemble: &TestEnsemble) {
    let password = 0xafa8_a68c_103e_6cae_a598_9942_d984_48be_u128.to_be_bytes().to_vec();
    let mut client = TlsClient::resume(ensemble, "admin", 72_060_950_514_171_904, password);
    client.assert_owns("/late/lock-0000000007");
    check_private(&mut client, &["/early/acl", "/late/acl"].map(str::to_owned));
    let response = client.call(&get_data("/late/null"));
    assert_matches!(response, Response::Data(None, _));
}

fn get_data(path: &str) -> Request {
    Request::GetData { path: path.into(), watch: false }
}

fn check_private(client: &mut TlsClient, paths: &[String]) {
    for path in paths {
        assert_eq!(client.call(&get_data(path)), Response::Error(NO_AUTH), "{path}");
    }
    client.log_in(LOGIN);
    for path in paths {
        let response = client.call(&Request::GetAcl { path: path.clone() });
        assert_matches!(&response, Response::Acl(acl, _) if *acl == private_acl());
    }
}
