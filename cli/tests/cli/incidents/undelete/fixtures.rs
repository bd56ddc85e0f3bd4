//! A subtree to delete, and the commands that bring it back.

use crate::cli_support::RunOutput;
use crate::incidents::fixtures::{save_backup, zookeeper_client};
use crate::support::{Http, HttpReply, TestNode, key, read_node_token};
use crate::zookeeper_client::{ZkClient, create_request, set_request};
use std::assert_matches;
use std::fs::File;
use std::io::BufReader;
use zabkeeper_server::backup::{BackupReader, load_tree};
use zabkeeper_tree::api::{Acl, Command, Path, Permissions, UndeleteAction, UndeleteKey};
use zabkeeper_zookeeper::client::{AclItem, Create, CreateFlags, Request, Response};

pub(super) const LOGIN: &str = "ann:secret";
/// The jobs 0 to 4 were created, and the first and last are done.
pub(super) const NEXT_JOB: &str = "/app/queue/job-0000000005";
const KEYS_PER_DIRECTORY: usize = 500;

pub(super) fn log_in(client: &mut ZkClient) {
    client.call(&Request::Auth { scheme: "digest".into(), credentials: LOGIN.into() });
}

/// Creates `/app` with a partly consumed queue, a protected key, and further keys, of which many
/// have an ACL or null data.
pub(super) fn create_app(node: &TestNode, further_keys: usize) {
    let mut client = zookeeper_client(node);
    log_in(&mut client);
    let private = vec![AclItem::new(Permissions::ALL, "auth", "")];
    for path in ["/app", "/app/queue", "/app/secret"] {
        client.create(path, b"", CreateFlags::Persistent);
    }
    client.call(&set_request("/app/secret", b"password"));
    client.call(&Request::SetAcl { path: "/app/secret".into(), acl: private.clone(), version: 0 });
    let jobs = [(); 5].map(|()| add_job(&mut client));
    for path in [&jobs[0], &jobs[4]] {
        let delete = Request::Delete { path: path.clone(), version: 0 };
        assert_eq!(client.call(&delete), Response::Empty);
    }
    for directory in 0..further_keys / KEYS_PER_DIRECTORY {
        let parent = format!("/app/d{directory}");
        client.create(&parent, b"", CreateFlags::Persistent);
        let creates = (1..KEYS_PER_DIRECTORY).map(|number| {
            let data = (number % 3 > 0).then(|| number.to_string().into_bytes());
            let create = Create::new(format!("{parent}/{number}"), data, CreateFlags::Persistent);
            let acl = if number % 2 == 0 { private.clone() } else { vec![AclItem::open()] };
            Request::Create(Create { acl, ..create })
        });
        let response = client.call(&Request::Multi(creates.collect()));
        assert_matches!(response, Response::Multi(all) if matches!(all[0], Response::Created(..)));
    }
    client.call(&Request::CloseSession);
}

pub(super) fn add_job(client: &mut ZkClient) -> String {
    match client.call(&create_request("/app/queue/job-", b"", CreateFlags::PersistentSequential)) {
        Response::Created(path, _) => path,
        other => panic!("{other:?}"),
    }
}

/// Returns the path of the backup.
pub(super) fn back_up_and_delete_app(node: &TestNode) -> String {
    let backup = save_backup(node, "before.zkb");
    node.succeed(&["delete", "app", "--recursive"]);
    backup
}

pub(super) fn undelete_args<'a>(node: &'a TestNode, backup: &'a str) -> [&'a str; 6] {
    ["undelete", "app", "--config", &node.config_file, "--from", backup]
}

pub(super) fn undelete(node: &TestNode, backup: &str, options: &[&str]) -> RunOutput {
    node.run(&[&undelete_args(node, backup), options].concat())
}

/// A key's path, data, ACL, and the versions of both.
type Content = (Path, Option<Vec<u8>>, Acl, i32, i32);

/// The keys of `/app` in a backup.
pub(super) fn app_content(backup: &str) -> Vec<Content> {
    let mut reader = BackupReader::new(BufReader::new(File::open(backup).unwrap())).unwrap();
    let tree = load_tree(&mut reader).unwrap();
    let top = key("app");
    let nodes = tree.export_nodes().filter(|node| node.path.starts_with(&top));
    let contents = nodes.map(|node| {
        let data = node.data.map(<[u8]>::to_vec);
        (node.path, data, node.acl.clone(), node.stat.version, node.stat.aversion)
    });
    contents.collect()
}

/// `assert_eq!` could print megabytes.
#[track_caller]
pub(super) fn assert_app_is_as_in(node: &TestNode, backup: &str) {
    assert!(app_content(&save_backup(node, "after.zkb")) == app_content(backup));
}

pub(super) fn read_token(node: &TestNode) -> String {
    read_node_token(&node.data_dir())
}

/// Sends a valid command directly to the route.
pub(super) fn post_undelete(http: &Http) -> HttpReply {
    let raise = UndeleteKey { path: key("app"), next_sequence: 1, action: UndeleteAction::Keep };
    http.request("POST", "/v1/undelete", &Command::Undelete(vec![raise]).encode())
}
