//! Writes and checks the directory of a node whose history refers to segments of the journal, and
//! shares them through hard links. Only release 0.8.0 creates such a history.

use crate::archive;
use crate::cli_support::{RunOutput, wait_until};
use crate::data::fixtures;
use crate::support::{Port, TestNode, key};
use serde_json::json;
use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};
use zabkeeper_client::{Client, Operations};
use zabkeeper_server::recorder::History;

const RELEASE: &str = "0.8.0";

const DATA: &str = "linked-history-n1.data";
const REVISIONS: &str = "linked-history.json";
const VALUE_BYTES: usize = 1_000_000;
const VALUES_PER_SEGMENT: usize = 9;

/// Most bytes are zeros, which the archive omits.
fn value(number: usize) -> String {
    format!("{number:04}{}{number:04}", "\0".repeat(VALUE_BYTES - 8))
}

fn history_dir(node: &TestNode) -> PathBuf {
    node.data_dir().join("history")
}

/// The paths in a directory whose names contain `part`, oldest first.
fn files(dir: &Path, part: &str) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).unwrap().map(Result::unwrap);
    let matches = entries.filter(|entry| entry.file_name().to_string_lossy().contains(part));
    let mut paths: Vec<_> = matches.map(|entry| entry.path()).collect();
    paths.sort();
    paths
}

pub(crate) fn linked_segments(node: &TestNode) -> Vec<PathBuf> {
    let dirs = files(&history_dir(node), "earlier-journal-");
    dirs.iter().flat_map(|dir| files(dir, ".zkl")).collect()
}

/// The last revision that the history can replay.
fn recorded_revision(node: &TestNode) -> Option<u64> {
    let history = History::open(&history_dir(node)).unwrap();
    history.ranges().last().map(|range| range.end.revision.get())
}

/// Returns the node's revision, once its history has reached it.
pub(crate) fn wait_until_recorded(node: &TestNode) -> u64 {
    node.wait_until_serving();
    let revision = node.status().revision.get();
    wait_until("the history has the node's revision", || recorded_revision(node) >= Some(revision));
    revision
}

/// A node whose key `app` has had a series of large values.
struct Fixture {
    node: TestNode,
    /// The revision of each value.
    revisions: Vec<u64>,
}

impl Fixture {
    fn empty() -> Self {
        // Without a checkpoint, the node depends on every segment of its journal.
        let settings = json!({"History": {}, "Limits": {"CheckpointBytes": 1 << 30}});
        Self { node: TestNode::new().with_port(Port::Admin).with(settings), revisions: Vec::new() }
    }

    /// The stopped node of the release. The first of its two linked segments is full. The second has
    /// one value, and is the end of the journal.
    fn unpack() -> Self {
        let node = Self::empty().node;
        let dir = fixtures().join(RELEASE);
        archive::unpack(&fs::read(dir.join(DATA)).unwrap(), &node.data_dir());
        // An archive stores each name of a file as a copy.
        let journal = files(&node.data_dir(), "journal-");
        for link in linked_segments(&node) {
            let content = fs::read(&link).unwrap();
            let segment = journal.iter().find(|path| fs::read(path).unwrap() == content);
            fs::remove_file(&link).unwrap();
            fs::hard_link(segment.expect("the journal has the segment"), link).unwrap();
        }
        assert_eq!(node.newest_segment().metadata().unwrap().nlink(), 2);
        let revisions = serde_json::from_slice(&fs::read(dir.join(REVISIONS)).unwrap()).unwrap();
        Self { node, revisions }
    }

    fn restart(&mut self) {
        self.node.restart();
        wait_until_recorded(&self.node);
    }

    /// Returns the number of the new value, once the history has it.
    fn write(&mut self) -> usize {
        let number = self.revisions.len();
        let mut client = Client::open(self.node.client_options(&self.node.endpoint)).unwrap();
        let written = client.set(&key("app"), value(number).as_bytes().into()).unwrap();
        self.revisions.push(written.revision.get());
        wait_until_recorded(&self.node);
        number
    }

    const fn last_number(&self) -> usize {
        self.revisions.len() - 1
    }

    /// The base, the log, the fence and the segments, if the node has not started yet.
    fn history_files(&self) -> Vec<PathBuf> {
        [files(&history_dir(&self.node), ".zk"), linked_segments(&self.node)].concat()
    }

    fn read_past_value(&self, number: usize, dir: &Path) -> RunOutput {
        let at = self.revisions[number].to_string();
        self.node.run(&["get", "app", "--no-newline", "--at", &at, "--from", dir.to_str().unwrap()])
    }

    #[track_caller]
    fn assert_past_value(&self, number: usize) {
        let output = self.read_past_value(number, &history_dir(&self.node));
        assert!(output.stdout == value(number), "value {number} differs: {}", output.stderr);
    }

    #[track_caller]
    fn assert_present_value(&self) {
        let present = self.node.succeed(&["get", "app", "--no-newline"]);
        assert!(present == value(self.last_number()), "the last write is lost");
    }
}

pub(crate) fn record(program: &Path, to: &Path) {
    let mut fixture = Fixture::empty();
    fixture.node.program = program.into();
    fixture.restart();
    wait_until("two segments are linked", || {
        fixture.write();
        linked_segments(&fixture.node).len() == 2
    });
    fixture.node.stop();
    fs::write(to.join(DATA), archive::pack(&fixture.node.data_dir())).expect("it is written");
    fs::write(to.join(REVISIONS), format!("{}\n", json!(fixture.revisions)))
        .expect("it is written");
}

#[test]
#[ignore = "needs time"]
fn every_past_value_is_readable_after_an_upgrade() {
    let mut fixture = Fixture::unpack();
    fixture.restart();
    fixture.assert_present_value();
    let last = fixture.write();
    for number in 0..=last {
        fixture.assert_past_value(number);
    }
}

#[test]
#[ignore = "needs time"]
fn further_large_writes_change_no_linked_segment_and_create_no_link() {
    let mut fixture = Fixture::unpack();
    let links = linked_segments(&fixture.node);
    let contents: Vec<_> = links.iter().map(|path| fs::read(path).unwrap()).collect();
    let last_linked_segment = fixture.node.newest_segment();
    fixture
        .node
        .configure(json!({"Limits": {"CheckpointBytes": 4 << 20, "JournalBytes": 16 << 20}}));
    fixture.restart();
    wait_until("the journal has retired its old segments", || {
        fixture.write();
        !last_linked_segment.exists()
    });
    // These values would go into a recycled segment.
    for _ in 0..2 * VALUES_PER_SEGMENT {
        fixture.write();
    }
    for (path, content) in links.iter().zip(contents) {
        assert!(fs::read(path).unwrap() == content, "{} has changed", path.display());
    }
    assert_eq!(linked_segments(&fixture.node), links);
    fixture.assert_past_value(fixture.last_number());
}

#[test]
#[ignore = "needs time"]
fn segments_count_towards_the_size_of_the_history() {
    let mut fixture = Fixture::unpack();
    let links = linked_segments(&fixture.node);
    let old_files = fixture.history_files();
    let bytes: u64 = old_files.iter().map(|path| path.metadata().unwrap().len()).sum();
    fixture.restart();
    wait_until_new_base(&fixture.node);
    wait_until("the metric has all files", || fixture.node.metric("history_size_bytes") >= bytes);

    // The other files alone would stay far below this limit.
    fixture.node.configure(json!({"History": {"Bytes": bytes}}));
    fixture.restart();
    wait_until("the segments are gone", || links.iter().all(|link| !link.exists()));
    fixture.assert_present_value();
    let number = fixture.write();
    fixture.assert_past_value(number);
}

#[test]
#[ignore = "needs time"]
fn segments_and_their_fence_expire() {
    let mut fixture = Fixture::unpack();
    let old_files = fixture.history_files();
    let old_logs = files(&history_dir(&fixture.node), ".zkl");
    fixture.restart();
    wait_until_new_base(&fixture.node);
    let number = fixture.write();
    let yesterday = SystemTime::now() - Duration::from_hours(25);
    for log in old_logs.iter().rev() {
        File::open(log).unwrap().set_modified(yesterday).unwrap();
    }
    wait_until("the old files are gone", || old_files.iter().all(|path| !path.exists()));
    fixture.node.kill();
    fixture.restart();
    fixture.assert_present_value();
    fixture.assert_past_value(number);
}

/// From then on, new values do not depend on the files of the release.
fn wait_until_new_base(node: &TestNode) {
    wait_until("a new pair has its base", || files(&history_dir(node), ".zkb").len() > 1);
}

/// Damages each linked segment after the upgrade, on a running and on a stopped node.
fn survives(damage: impl Fn(&Path)) {
    for is_running in [true, false] {
        let mut fixture = Fixture::unpack();
        fixture.restart();
        wait_until_new_base(&fixture.node);
        let first = fixture.write();
        if !is_running {
            fixture.node.kill();
        }
        for link in linked_segments(&fixture.node) {
            damage(&link);
        }
        if is_running {
            fixture.write();
            fixture.node.kill();
        }
        fixture.restart();
        fixture.assert_present_value();
        let last = fixture.write();
        for number in first..=last {
            fixture.assert_past_value(number);
        }
    }
}

#[test]
#[ignore = "needs time"]
fn deleting_the_segments_loses_no_write_and_no_later_history() {
    survives(|link| fs::remove_file(link).unwrap());
}

#[test]
#[ignore = "needs time"]
fn truncating_the_segments_loses_no_write_and_no_later_history() {
    survives(|link| fs::write(link, b"").unwrap());
}

#[test]
#[ignore = "needs time"]
fn overwriting_the_segments_loses_no_write_and_no_later_history() {
    survives(|link| fs::write(link, vec![0xa5; VALUES_PER_SEGMENT * VALUE_BYTES]).unwrap());
}

#[test]
#[ignore = "needs time"]
fn copying_saved_segments_back_loses_no_write_and_no_later_history() {
    let saved = Fixture::unpack();
    let saved_dir = files(&history_dir(&saved.node), "earlier-journal-").remove(0);
    survives(|link| {
        fs::copy(saved_dir.join(link.file_name().unwrap()), link).unwrap();
    });
}

/// Turns a link into a file of its own, as copying the directory does.
fn replace_file(path: &Path, content: &[u8]) {
    fs::remove_file(path).unwrap();
    fs::write(path, content).unwrap();
}

#[test]
#[ignore = "needs time"]
fn a_copy_whose_segment_is_older_than_its_log_ends_earlier_and_its_node_records_again() {
    let mut fixture = Fixture::unpack();
    let link = linked_segments(&fixture.node).remove(1);
    let mut early_copy = fs::read(&link).unwrap();
    early_copy[VALUE_BYTES / 2..].fill(0);
    replace_file(&link, &early_copy);
    let last_intact = fixture.last_number() - 1;
    assert_eq!(recorded_revision(&fixture.node), Some(fixture.revisions[last_intact]));

    fixture.restart();
    fixture.assert_present_value();
    let number = fixture.write();
    fixture.assert_past_value(last_intact);
    fixture.assert_past_value(number);
}

#[test]
fn a_damaged_or_exchanged_segment_gives_an_error_instead_of_an_answer() {
    let fixture = Fixture::unpack();
    fixture.assert_past_value(fixture.last_number());
    let links = linked_segments(&fixture.node);
    let mut damaged = fs::read(&links[0]).unwrap();
    damaged[VALUE_BYTES] ^= 1;
    for content in [damaged, fs::read(&links[1]).unwrap(), Vec::new()] {
        replace_file(&links[0], &content);
        let output = fixture.read_past_value(fixture.last_number(), &history_dir(&fixture.node));
        assert_eq!(output.exit_code, 2);
        assert!(output.stderr.contains("Choose another time"), "{}", output.stderr);
    }
}

#[test]
#[ignore = "needs time"]
fn segments_in_another_directory_outlast_the_journal_and_a_restore() {
    let mut fixture = Fixture::unpack();
    let last = fixture.last_number();
    let at = fixture.revisions[last].to_string();
    let node = &mut fixture.node;
    let dir = node.path("elsewhere");
    fs::rename(history_dir(node), &dir).unwrap();
    // The recorded node had another address.
    fs::remove_file(dir.join("owner")).unwrap();
    fs::remove_dir_all(node.data_dir()).unwrap();
    node.configure(json!({"History": {"Dir": dir}}));
    let backup = node.path("past.zkb");
    node.succeed(&["backup", backup.to_str().unwrap(), "--at", &at, "--config", &node.config_file]);
    node.restore(backup);
    node.restart();
    node.wait_for_log(&["moved the history of an earlier ensemble"]);

    fixture.assert_present_value();
    let output = fixture.read_past_value(last, &files(&dir, "earlier-")[0]);
    assert!(output.stdout == value(last), "{}", output.stderr);
}
