//! A node's directory: its identity, its journal, its state, and perhaps a received snapshot.
//!
//! One thread performs all actions in their order. Records that wait together share one flush.
//! Otherwise, a slower disk would fall further and further behind, because the fastest majority
//! sets the pace. That flush comes before any other action, so a checkpoint never overtakes the
//! records of the entries that it contains.

use crate::machine::App;
use crate::{files, members};
use anyhow::{Context, Result, bail};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::mem;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::sync::mpsc;
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::types::{BootToken, Incarnation, NodeId, Payload, WriteId};
use zabkeeper_core::zab::{
    Checkpoint, Identity, ItemChange, JoinInfo, JournalState, Membership, Position, Record,
    RecoveredState, SnapshotItem,
};
use zabkeeper_core::{Action, Event};
use zabkeeper_proto::record;

const IDENTITY: &str = "identity";
const JOURNAL: &str = "journal";
const STATE: &str = "state";
const SNAPSHOT_PREFIX: &str = "snapshot-";

type Items = BTreeMap<Payload, Payload>;

/// What a replica needs for its start.
pub struct Recovery {
    pub state: RecoveredState,
    pub app: App,
    pub joined: Option<JoinInfo>,
}

pub struct Disk {
    directory: PathBuf,
    journal_file: File,
    /// The latest record, if it still waits for its flush.
    unflushed: Option<WriteId>,
    /// The result of all records so far, from which a shorter journal can be written.
    journal: JournalState,
    // Parts need not be durable until they are complete, so they wait in memory.
    checkpoint_parts: Vec<ItemChange>,
    snapshot_parts: Vec<Vec<SnapshotItem>>,
}

impl Disk {
    pub fn exists(directory: &Path) -> Result<bool> {
        Ok(directory.join(IDENTITY).try_exists()?)
    }

    /// `membership` has the founders, or the committed members that include a joining node.
    pub fn create(
        directory: &Path,
        node: NodeId,
        incarnation: Incarnation,
        membership: Arc<Membership>,
    ) -> Result<()> {
        if directory.join(JOURNAL).try_exists()? && !read_journal(directory)?.is_blank() {
            bail!("{} is damaged: it has a journal, but no identity", directory.display());
        }
        let initial = Arc::new(membership.to_initial());
        let identity = Identity { list: initial.list_digest(), node, incarnation };
        write_journal(directory, &[Record::Prune(RecoveredState::fresh(identity, initial).base)])?;
        write_state(&directory.join(STATE), Position::ZERO, &Items::new())?;

        // The identity comes last, so that the next start repeats an interrupted creation.
        let mut encoded = Vec::new();
        record::encode_identity(identity, &mut encoded);
        files::replace(&directory.join(IDENTITY), &[encoded, members::encode(membership)])?;
        Ok(())
    }

    pub fn open(directory: &Path, address: SocketAddr) -> Result<(Self, Recovery)> {
        let blocks = files::read(&directory.join(IDENTITY))?;
        let [identity, membership] = blocks.as_slice() else { bail!("the identity is damaged") };
        let identity = record::decode_identity(identity)?;
        let membership = members::decode(membership)?;
        let member = membership.members().get(&identity.node).context("the identity is damaged")?;
        members::check_port(member, address)?;

        let mut journal = read_journal(directory)?;
        // A crash may have come between an `Install` record and the switch of the state.
        if let Some(stage) = journal.installed
            && snapshot_path(directory, stage).try_exists()?
        {
            switch_to_snapshot(directory, stage)?;
        }
        remove_snapshots(directory)?;

        // This record lets the other nodes detect a start from an old copy of the directory.
        let boot = journal.boot_record(identity.node, BootToken::new(fastrand::u64(1..)));
        journal.apply(&boot)?;
        // Writing the whole journal again also removes a torn record from its end.
        let journal_file = write_journal(directory, &journal.to_records())?;

        let (applied, items) = read_state(&directory.join(STATE))?;
        let mut app = App::empty();
        for (key, value) in &items {
            app.load(key, value)?;
        }
        app.finish_load(applied.revision)?;

        let state = journal.clone().into_recovered(identity, applied);
        let disk = Self {
            directory: directory.to_owned(),
            journal_file,
            unflushed: None,
            journal,
            checkpoint_parts: Vec::new(),
            snapshot_parts: Vec::new(),
        };
        Ok((disk, Recovery { state, app, joined: JoinInfo::new(&membership) }))
    }

    /// Blocks until the queue is closed and empty, or an action fails.
    pub fn run(
        mut self,
        mut actions: mpsc::Receiver<Action>,
        events: mpsc::UnboundedSender<Event>,
    ) -> Result<()> {
        let report = |event| {
            // A node that is stopping no longer listens, but its writes must go on.
            let _ = events.send(event);
        };
        let limit = actions.max_capacity();
        let mut batch = Vec::new();
        while actions.blocking_recv_many(&mut batch, limit) > 0 {
            if let Err(error) = self.perform_batch(mem::take(&mut batch), &report) {
                // The kernel may have dropped the data, so a retry could report a false success.
                report(Event::StorageFailed);
                return Err(error.context("the disk has failed"));
            }
        }
        Ok(())
    }

    fn perform_batch(&mut self, batch: Vec<Action>, report: &impl Fn(Event)) -> Result<()> {
        for action in batch {
            if !matches!(action, Action::Persist { .. }) {
                self.flush(report)?;
            }
            if let Some(event) = self.perform(action)? {
                report(event);
            }
        }
        self.flush(report)
    }

    /// Confirms only the latest record, because `Persisted` covers all earlier ones.
    fn flush(&mut self, report: &impl Fn(Event)) -> Result<()> {
        if let Some(id) = self.unflushed.take() {
            self.journal_file.sync_data()?;
            report(Event::Persisted(id));
        }
        Ok(())
    }

    fn perform(&mut self, action: Action) -> Result<Option<Event>> {
        match action {
            Action::Persist { id, record } => {
                self.append(&record)?;
                self.unflushed = Some(id);
                Ok(None)
            }
            Action::CheckpointPart { changes, .. } => {
                self.checkpoint_parts.extend(changes);
                Ok(None)
            }
            Action::Checkpoint(checkpoint) => {
                let txid = checkpoint.at.txid;
                self.complete_checkpoint(checkpoint)?;
                Ok(Some(Event::Checkpointed(txid)))
            }
            Action::StageOpen(_) | Action::StageDrop(_) => {
                self.snapshot_parts.clear();
                remove_snapshots(&self.directory)?;
                Ok(None)
            }
            Action::Stage { stage, items } => {
                self.snapshot_parts.push(items);
                Ok(Some(Event::Staged { stage, parts: self.snapshot_parts.len() as u64 }))
            }
            Action::Seal { stage, at, .. } => {
                let parts = mem::take(&mut self.snapshot_parts);
                let items = parts.into_iter().flatten().map(|item| (item.key, item.value));
                let path = snapshot_path(&self.directory, stage);
                write_state(&path, at, &items.collect())?;
                // The snapshot is about to become the only state, so it must be readable.
                read_state(&path)?;
                Ok(Some(Event::Sealed(stage)))
            }
            // This disk offers no old entries, so a follower that needs some gets a snapshot.
            Action::KeepLog(_) => Ok(None),
            Action::ReadLog { conn, .. } => {
                Ok(Some(Event::LogRead { conn, from: None, entries: Vec::new() }))
            }
            other => bail!("{other:?} is not an action for the disk"),
        }
    }

    fn append(&mut self, record: &Record) -> Result<()> {
        self.journal.apply(record)?;
        files::append(&mut self.journal_file, &encode_record(record))?;
        match record {
            Record::Install { stage, .. } => {
                // A power cut must not leave the new state beside a journal that lacks this record.
                self.journal_file.sync_data()?;
                switch_to_snapshot(&self.directory, *stage)?;
            }
            Record::Prune(_) => {
                self.journal_file = write_journal(&self.directory, &self.journal.to_records())?;
            }
            _ => {}
        }
        Ok(())
    }

    fn complete_checkpoint(&mut self, checkpoint: Checkpoint) -> Result<()> {
        let path = self.directory.join(STATE);
        let (_, mut items) = read_state(&path)?;
        for change in self.checkpoint_parts.drain(..).chain(checkpoint.changes) {
            match change.value {
                Some(value) => items.insert(change.key, value),
                None => items.remove(&change.key),
            };
        }
        write_state(&path, checkpoint.at, &items)
    }
}

fn encode_record(record: &Record) -> Vec<u8> {
    let mut bytes = Vec::new();
    record::encode(record, &mut bytes);
    bytes
}

fn write_journal(directory: &Path, records: &[Record]) -> Result<File> {
    let blocks: Vec<_> = records.iter().map(encode_record).collect();
    files::replace(&directory.join(JOURNAL), &blocks)
}

fn read_journal(directory: &Path) -> Result<JournalState> {
    let contents = files::read_appended(&directory.join(JOURNAL))?;
    if contents.is_torn {
        // The flush of this record never ended, so the node has not confirmed it to anybody.
        crate::log("dropping a torn record at the end of the journal");
    }
    let (first, rest) = contents.blocks.split_first().context("the journal is empty")?;
    let Record::Prune(base) = record::decode(first)? else { bail!("the journal lacks its start") };
    let mut journal = JournalState::new(base);
    for block in rest {
        journal.apply(&record::decode(block)?)?;
    }
    Ok(journal)
}

/// The position and the items share a file, so that one rename changes both.
fn write_state(path: &Path, position: Position, items: &Items) -> Result<()> {
    let mut encoded = Vec::new();
    record::encode_position(position, &mut encoded);
    let mut blocks = vec![encoded];
    for (key, value) in items {
        blocks.push(key.to_vec());
        blocks.push(value.to_vec());
    }
    files::replace(path, &blocks)?;
    Ok(())
}

fn read_state(path: &Path) -> Result<(Position, Items)> {
    let mut blocks = files::read(path)?.into_iter();
    let position = record::decode_position(&blocks.next().context("the state is empty")?)?;
    let mut items = Items::new();
    while let Some(key) = blocks.next() {
        let value = blocks.next().context("the state ends with a key")?;
        items.insert(key.into(), value.into());
    }
    Ok((position, items))
}

fn snapshot_path(directory: &Path, stage: u64) -> PathBuf {
    directory.join(format!("{SNAPSHOT_PREFIX}{stage}"))
}

fn switch_to_snapshot(directory: &Path, stage: u64) -> Result<()> {
    files::rename(&snapshot_path(directory, stage), &directory.join(STATE))
}

fn remove_snapshots(directory: &Path) -> Result<()> {
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        if entry.file_name().to_string_lossy().starts_with(SNAPSHOT_PREFIX) {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use tempfile::TempDir;
    use zabkeeper_core::types::Txid;

    fn new_disk(directory: &TempDir) -> Disk {
        let address = "127.0.0.1:7110".parse().unwrap();
        members::found(directory.path(), address, &[address]).unwrap();
        Disk::open(directory.path(), address).unwrap().0
    }

    fn persist(id: u64) -> Action {
        Action::Persist { id: WriteId::new(id), record: Record::Commit(Txid::ZERO) }
    }

    /// Runs the disk with all these actions already in its queue.
    fn run(disk: Disk, actions: Vec<Action>) -> (Result<()>, Vec<Event>) {
        let (queue, waiting) = mpsc::channel(actions.len());
        for action in actions {
            queue.try_send(action).unwrap();
        }
        drop(queue);
        let (sender, mut events) = mpsc::unbounded_channel();
        let result = disk.run(waiting, sender);
        (result, std::iter::from_fn(|| events.try_recv().ok()).collect())
    }

    #[test]
    fn a_directory_of_another_port_is_refused() {
        let directory = TempDir::new().unwrap();
        drop(new_disk(&directory));
        let error = Disk::open(directory.path(), "127.0.0.1:7120".parse().unwrap()).err().unwrap();
        assert!(error.to_string().contains("created with port 7110"), "{error}");
    }

    #[test]
    fn waiting_records_share_a_flush_that_no_other_action_overtakes() {
        let directory = TempDir::new().unwrap();
        let stage = Action::Stage { stage: 1, items: Vec::new() };
        let actions = vec![persist(1), persist(2), persist(3), stage, persist(4), persist(5)];
        let (result, events) = run(new_disk(&directory), actions);
        result.unwrap();
        let expected = [
            Event::Persisted(WriteId::new(3)),
            Event::Staged { stage: 1, parts: 1 },
            Event::Persisted(WriteId::new(5)),
        ];
        assert_eq!(events, expected);
    }

    #[test]
    fn nothing_is_confirmed_or_performed_after_a_failed_flush() {
        let directory = TempDir::new().unwrap();
        let mut disk = new_disk(&directory);
        // This device accepts writes, but cannot be flushed.
        disk.journal_file = File::options().write(true).open("/dev/null").unwrap();
        let stage = Action::Stage { stage: 1, items: Vec::new() };
        let (result, events) = run(disk, vec![persist(1), persist(2), stage]);
        assert!(result.is_err());
        assert_eq!(events, [Event::StorageFailed]);
    }
}
