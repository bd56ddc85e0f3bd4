//! Random requests of ZooKeeper clients.
//!
//! The clients write to the keys of native transactions, and to the subtree `z`, where they also
//! set ACLs. They only read and watch the keys that the linearizability search covers, because it
//! must know every write to them.

use crate::clients::commands::{PROTECTED_PARENT, key_path};
use crate::plan::op::{FIRST_TXN_KEY, PROTECTED_KEYS};
use zabkeeper_core::types::{Payload, Rng, RngExt};
use zabkeeper_tree::api::{
    ANY_VERSION, Acl, AclEntry, AclScheme, Path, Permissions, ZkId, ZkLifetime, ZkOp, ZkRead,
    ZkRequest, ZkWatch, ZkWatchFilter, ZkWatchKind,
};

/// The digest ids of the users. Their password is [`PASSWORD`].
const USER_IDS: [&str; 2] =
    ["alice:aYXlLOpEooaV1cRAvUL1fp9Qt7E=", "bob:fyVmFCwVbTJYrznoSu1koqYEYF0="];

pub(super) const PASSWORD: &str = "secret";

/// Size of data, in bytes, that exceeds the smallest limit on commands that runs have.
const LARGE_DATA_BYTES: usize = 320;

/// The source of one client's requests.
#[derive(Debug)]
pub(super) struct Workload {
    rng: Rng,
    /// The addresses of the client's connections, as the id of an ACL entry.
    network: String,
    /// Chance that a request is a write. A client without writes pings undisturbed.
    write_ppm: u32,
    /// Chance that a request uses the path of the previous one.
    same_path_ppm: u32,
    last_path: Path,
}

impl Workload {
    pub(super) fn new(mut rng: Rng, network: String) -> Self {
        Self {
            write_ppm: *rng.pick(&[0, 400_000, 600_000]),
            same_path_ppm: *rng.pick(&[300_000, 700_000]),
            last_path: key_path(FIRST_TXN_KEY),
            rng,
            network,
        }
    }

    pub(super) fn random_user(&mut self) -> ZkId {
        ZkId { scheme: AclScheme::Digest, id: (*self.rng.pick(&USER_IDS)).to_owned() }
    }

    pub(super) fn next_request(&mut self) -> ZkRequest {
        if self.rng.chance(self.write_ppm) {
            return ZkRequest::Write(self.random_write());
        }
        let path = self.readable_path();
        let read = |read| ZkRequest::Read { read, watch: false };
        let watch = self.rng.chance(700_000);
        match self.rng.weighted_index(&[6, 6, 6, 1, 1, 1, 1, 1, 2, 1, 1]) {
            0 => ZkRequest::Read { read: ZkRead::Exists(path), watch },
            1 => ZkRequest::Read { read: ZkRead::GetData(path), watch },
            2 => ZkRequest::Read { read: ZkRead::GetChildren(path), watch },
            3 => read(ZkRead::GetAcl(path)),
            4 => read(ZkRead::GetAllChildrenNumber(path)),
            5 => read(ZkRead::GetEphemerals((*self.rng.pick(&["/", "/k/100"])).to_owned())),
            6 => read(ZkRead::Multi(vec![
                ZkRead::GetData(path),
                ZkRead::GetData(self.readable_path()),
            ])),
            7 => ZkRequest::Sync,
            8 => {
                let kind = *self.rng.pick(&[ZkWatchKind::Persistent, ZkWatchKind::Recursive]);
                ZkRequest::AddWatch(ZkWatch { path, kind })
            }
            9 => ZkRequest::CheckWatches(path, self.random_filter()),
            _ => ZkRequest::RemoveWatches(path, self.random_filter()),
        }
    }

    fn random_filter(&mut self) -> ZkWatchFilter {
        use ZkWatchFilter::{Any, Children, Data, Persistent, Recursive};
        *self.rng.pick(&[Children, Data, Any, Persistent, Recursive])
    }

    fn random_write(&mut self) -> Vec<ZkOp> {
        let path = self.writable_path();
        if is_protected(&path) && self.rng.chance(250_000) {
            let version = self.random_version();
            return vec![ZkOp::SetAcl { acl: self.random_acl(&path), path, version }];
        }
        let mut ops = vec![self.random_op(path)];
        while ops.len() < 4 && self.rng.chance(200_000) {
            let path = self.writable_path();
            ops.push(if self.rng.chance(200_000) {
                ZkOp::Check { path, version: self.random_version() }
            } else {
                self.random_op(path)
            });
        }
        ops
    }

    fn random_op(&mut self, path: Path) -> ZkOp {
        let parent = path.parent().unwrap_or_default();
        let name = path.name().to_owned();
        let data = self.random_data();
        let version = self.random_version();
        let acl = self.random_acl(&path);
        let short_lifetimes = [ZkLifetime::Ephemeral, ZkLifetime::TimeToLive(400)];
        match self.rng.weighted_index(&[4, 1, 2, 4]) {
            0 => {
                let lifetime = match self.rng.weighted_index(&[6, 3, 1]) {
                    _ if parent.is_root() => ZkLifetime::Persistent,
                    0 => ZkLifetime::Persistent,
                    1 => *self.rng.pick(&short_lifetimes),
                    _ => ZkLifetime::Container,
                };
                ZkOp::Create { parent, name, data, acl, lifetime, is_sequential: false }
            }
            1 => {
                let lifetime = *self.rng.pick(&short_lifetimes);
                let name = "s".to_owned();
                ZkOp::Create { parent: path, name, data, acl, lifetime, is_sequential: true }
            }
            2 => ZkOp::Delete { parent, name, version },
            _ => ZkOp::SetData { path, data, version },
        }
    }

    fn random_version(&mut self) -> i32 {
        if self.rng.chance(850_000) { ANY_VERSION } else { self.rng.below(2) as i32 }
    }

    fn random_data(&mut self) -> Option<Payload> {
        let text = format!("z{}", self.rng.below(1_000_000));
        match self.rng.weighted_index(&[50, 3, 3, 1]) {
            0 => Some(text.into_bytes().into()),
            1 => None,
            2 => Some(Vec::new().into()),
            _ => Some(format!("{text:.<LARGE_DATA_BYTES$}").into_bytes().into()),
        }
    }

    fn random_acl(&mut self, path: &Path) -> Acl {
        // A strict ACL on the parent of all protected keys would make most requests fail.
        let is_top = path.segments().count() == 1;
        if !is_protected(path) || self.rng.chance(if is_top { 850_000 } else { 300_000 }) {
            return Acl::OPEN;
        }
        let owner = if self.rng.chance(700_000) {
            self.random_user()
        } else {
            ZkId { scheme: AclScheme::Ip, id: self.network.clone() }
        };
        let mut entries = vec![AclEntry { permissions: Permissions::ALL, id: owner }];
        if self.rng.chance(800_000) {
            let permissions = Permissions(self.rng.below(32) as u32);
            entries.push(AclEntry { permissions, id: ZkId::anyone() });
        }
        Acl::new(entries)
    }

    fn writable_path(&mut self) -> Path {
        if !self.rng.chance(self.same_path_ppm) {
            let key = match self.rng.weighted_index(&[4, 5, 1]) {
                0 => key_path(FIRST_TXN_KEY + self.rng.below(4) as u32),
                1 => key_path(*self.rng.pick(&PROTECTED_KEYS)),
                _ => return Path::parse(PROTECTED_PARENT).expect("a plain segment"),
            };
            let child = key.child("c").expect("a plain segment");
            self.last_path = if self.rng.chance(200_000) { child } else { key };
        }
        self.last_path.clone()
    }

    fn readable_path(&mut self) -> Path {
        match self.rng.weighted_index(&[7, 2, 1]) {
            0 => self.writable_path(),
            1 => key_path(self.rng.between(1, 2) as u32),
            _ => key_path(1).parent().unwrap_or_default(),
        }
    }
}

fn is_protected(path: &Path) -> bool {
    path.segments().next() == Some(PROTECTED_PARENT)
}

/// The write with which a client tests the ensemble after the faults have ended.
pub(super) fn probe_write() -> ZkRequest {
    ZkRequest::Write(vec![ZkOp::Create {
        parent: Path::root(),
        name: "probe".to_owned(),
        data: None,
        acl: Acl::OPEN,
        lifetime: ZkLifetime::Ephemeral,
        is_sequential: false,
    }])
}
