//! Checks that this program can use data directories and backups that earlier releases have
//! written.

use crate::archive;
use crate::layouts::Layout;
use crate::nodes::{Addresses, BUILT, Ensemble, released};
use crate::report::{assert_same, report};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use zabkeeper_core::store;
use zabkeeper_runtime_mio::client::Calls;

/// Files that one program has written.
struct Recording {
    dir: &'static str,
    /// The release that must still open the data after this build has written to it.
    release: &'static str,
    layouts: &'static [Layout],
    has_backup: bool,
}

const RECORDINGS: [Recording; 3] = [
    Recording {
        dir: "0.1.0",
        release: "0.1.0",
        layouts: &[Layout::One, Layout::Three],
        has_backup: false,
    },
    // Written by commit a46d812, a development version before the release.
    Recording {
        dir: "0.2.0",
        release: "0.2.0",
        layouts: &[Layout::One, Layout::Three],
        has_backup: false,
    },
    Recording {
        dir: "0.2.0/3a04788",
        release: "0.2.0",
        layouts: &[Layout::One, Layout::Three, Layout::Changed, Layout::Grown, Layout::Restored],
        has_backup: true,
    },
];

/// Held while a test uses the addresses of [`Layout::One`], which have no other lock.
static SINGLE_NODE: Mutex<()> = Mutex::new(());

pub(crate) fn fixtures() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/compat")
}

impl Recording {
    fn file(&self, name: &str) -> PathBuf {
        fixtures().join(self.dir).join(name)
    }

    fn report(&self, layout: Layout) -> Vec<String> {
        let text = fs::read_to_string(self.file(&format!("{}.txt", layout.name())));
        text.expect("a report").lines().map(str::to_owned).collect()
    }

    /// Checks that nodes of this build can read the data directories, and can continue to write to
    /// them. Returns the stopped ensemble and its report.
    fn open(&self, layout: Layout) -> (Ensemble, Vec<String>) {
        println!("{layout:?} of {}", self.dir);
        let mut ensemble = layout.ensemble(Path::new(BUILT));
        for node in 0..ensemble.count() {
            let packed = fs::read(self.file(&format!("{}-n{}.data", layout.name(), node + 1)));
            archive::unpack(&packed.expect("an archive"), &ensemble.data(node));
        }
        let recorded = self.report(layout);

        ensemble.start_all();
        assert_same(&recorded, &report(&ensemble));
        // These nodes start at the addresses in their logs, so they must not report new ones.
        for node in ensemble.members().into_iter().filter(|_| layout != Layout::One) {
            let log = ensemble.log(node);
            assert!(!log.contains("addresses have changed"), "{log}");
        }
        if layout == Layout::Changed {
            assert_changed_members(&ensemble);
        }

        let mut client = ensemble.client();
        let key = |text| store::Path::parse(text).expect("a key");
        client.set(&key("app/new"), b"new".to_vec().into()).expect("a new key");
        client.set(&key("app/set"), b"changed".to_vec().into()).expect("a key of the release");
        client.delete(&key("app/jobs"), true).expect("keys of the release");
        let written = report(&ensemble);
        assert_ne!(written, recorded);
        (0..ensemble.count()).for_each(|node| ensemble.kill(node));
        ensemble.start_all();
        assert_same(&written, &report(&ensemble));
        ensemble.stop_all();
        (ensemble, written)
    }
}

fn assert_changed_members(ensemble: &Ensemble) {
    let list = &ensemble.json(&ensemble.endpoints(), &["member", "list"])[0];
    assert_eq!(list["feature_level"], 3);
    let members = list["members"].as_array().expect("members");
    let roles: Vec<_> =
        members.iter().map(|it| (it["node"].as_str(), it["role"].as_str())).collect();
    let expected = [("n2", "voter"), ("n3", "voter"), ("n4", "voter"), ("n5", "learner")];
    assert_eq!(roles, expected.map(|(node, role)| (Some(node), Some(role))));
    assert_eq!(
        ensemble.launch(0).wait_for_exit(),
        Some(8),
        "n1 stays removed: {}",
        ensemble.log(0)
    );
}

fn open_all(layout: Layout) {
    for recording in RECORDINGS.iter().filter(|it| it.layouts.contains(&layout)) {
        recording.open(layout);
    }
}

/// Starts the older release with data that this build has written: first on all nodes, then only on
/// some of them.
fn go_back(ensemble: &mut Ensemble, program: &Path, written: &[String]) {
    for mixed in [false, true] {
        for node in ensemble.members() {
            let newer = mixed && node % 2 == 0;
            ensemble.change_program(if newer { Path::new(BUILT) } else { program });
            ensemble.start(node);
        }
        // The client commands run the released program, even if some nodes are newer.
        ensemble.change_program(program);
        assert_same(written, &report(ensemble));
        ensemble.stop_all();
    }
}

#[test]
fn a_node_opens_what_releases_have_written() {
    let _addresses = SINGLE_NODE.lock().unwrap_or_else(PoisonError::into_inner);
    open_all(Layout::One);
}

#[test]
fn an_ensemble_opens_what_releases_have_written() {
    open_all(Layout::Three);
}

#[test]
fn an_ensemble_whose_members_a_release_has_changed_continues() {
    open_all(Layout::Changed);
}

#[test]
fn an_ensemble_that_a_release_has_grown_from_one_node_continues() {
    open_all(Layout::Grown);
}

#[test]
fn an_ensemble_that_a_release_has_restored_continues() {
    open_all(Layout::Restored);
}

#[test]
fn backups_of_releases_can_be_restored() {
    // A restore begins a new history, so the digests differ.
    let content = |mut lines: Vec<String>| {
        lines.retain(|line| !line.starts_with("digest "));
        lines
    };
    for recording in RECORDINGS.iter().filter(|it| it.has_backup) {
        let mut ensemble = Ensemble::new(BUILT, Addresses::of_one(5));
        ensemble.restore(0, &recording.file("backup.zkb"));
        ensemble.start_all();
        assert_same(&content(recording.report(Layout::Restored)), &content(report(&ensemble)));
        ensemble.stop_all();
    }
}

#[test]
#[ignore = "needs the released programs"]
fn releases_open_their_data_after_this_build_has_written_to_it() {
    let _addresses = SINGLE_NODE.lock().unwrap_or_else(PoisonError::into_inner);
    for recording in &RECORDINGS {
        let program = released(recording.release);
        for layout in recording.layouts {
            let (mut ensemble, written) = recording.open(*layout);
            go_back(&mut ensemble, &program, &written);
        }
    }
}
