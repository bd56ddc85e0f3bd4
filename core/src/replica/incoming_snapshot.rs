//! An application state that is being built from an arriving snapshot.

use super::application::{Application, LoadError};
use crate::zab::{SnapshotHeader, SnapshotItem};

#[derive(Clone, Debug)]
pub(super) struct IncomingSnapshot<A> {
    pub(super) app: A,
    pub(super) header: SnapshotHeader,
    /// False if a part of the snapshot could not be loaded.
    pub(super) is_valid: bool,
    /// The id of the snapshot, while its verification waits for a job of the application.
    pub(super) stage: Option<u64>,
}

impl<A: Application> IncomingSnapshot<A> {
    pub(super) const fn new(app: A, header: SnapshotHeader) -> Self {
        Self { app, header, is_valid: true, stage: None }
    }

    /// Completes the loading. Fails unless the result is the state that the leader announced.
    pub(super) fn finish(&mut self) -> Result<(), LoadError> {
        self.app.finish_load(self.header.at.revision)?;
        mutant!(SnapshotOverlays => return Ok(()));
        if self.app.digest() != self.header.digest {
            return Err(LoadError::Inconsistent("the state has another digest than the leader's"));
        }
        Ok(())
    }

    /// Loads the next part of the snapshot.
    pub(super) fn load_items(&mut self, items: &[SnapshotItem]) -> Result<(), LoadError> {
        let result = items.iter().try_for_each(|item| {
            if A::is_node_local(&item.key) {
                return Err(LoadError::Inconsistent("an element concerns only its own node"));
            }
            self.app.load(&item.key, &item.value)
        });
        self.is_valid &= result.is_ok();
        result
    }

    /// Estimates the size of the whole snapshot in bytes. `received` is the number of bytes that
    /// have arrived. An estimate is needed because the leader announces only the size of the state
    /// in memory.
    pub(super) fn estimate_total_bytes(&self, received: u64) -> Option<u64> {
        let loaded_memory = self.app.memory_bytes() as u128;
        let total_memory = u128::from(self.header.bytes);
        let total = (u128::from(received) * total_memory)
            .checked_div(loaded_memory)
            .filter(|_| total_memory > 0 && received > 0)?;
        u64::try_from(total).ok().map(|total| total.max(received))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::{Command, Path};
    use crate::store::Store;
    use crate::types::{ConnId, EntryMeta, Revision};
    use crate::zab::{Membership, Position};
    use alloc::collections::BTreeMap;
    use alloc::sync::Arc;
    use alloc::vec::Vec;

    #[test]
    fn total_size_of_incoming_snapshot_is_estimated() {
        let mut source = Store::empty();
        for n in 0..100_u8 {
            let path = Path::parse(&alloc::format!("/key{n}")).unwrap();
            let set = Command::Set { path, value: alloc::vec![n; 50].into() };
            let meta =
                EntryMeta { revision: Revision::new(u64::from(n) + 1), ..EntryMeta::default() };
            source.apply(meta, &set.encode());
        }
        let conn = ConnId::new(1);
        source.open_snapshot(conn);
        let (items, _) = source.read_snapshot(conn, usize::MAX);
        let stream_bytes =
            |items: &[SnapshotItem]| items.iter().map(|it| it.key.len() + it.value.len()).sum();
        let actual_bytes: usize = stream_bytes(&items);
        let membership = Arc::new(Membership::initial(BTreeMap::new()));
        let bytes = source.memory_bytes() as u64;
        let header =
            SnapshotHeader { at: Position::ZERO, membership, digest: source.digest(), bytes };
        let mut incoming = IncomingSnapshot::new(Store::empty(), header);
        assert_eq!(incoming.estimate_total_bytes(0), None, "nothing has arrived");
        let half: &[SnapshotItem] = &items[..50];
        incoming.load_items(half).unwrap();
        assert!(incoming.is_valid);
        let received: usize = stream_bytes(half);
        let total = incoming.estimate_total_bytes(received as u64).unwrap() as usize;
        assert!(
            total.abs_diff(actual_bytes) < actual_bytes / 20,
            "{total} are not about {actual_bytes}"
        );
        incoming.header.bytes = 0;
        assert_eq!(
            incoming.estimate_total_bytes(received as u64),
            None,
            "the leader announced no size"
        );
        incoming.header.bytes = u64::MAX;
        assert!(incoming.estimate_total_bytes(u64::MAX).is_none(), "the estimate overflows");
    }

    #[test]
    fn snapshot_with_node_local_elements_is_rejected() {
        let mut source = Store::empty();
        let set = Command::Set { path: Path::parse("/a").unwrap(), value: b"1".as_slice().into() };
        let meta = EntryMeta { revision: Revision::new(1), ..EntryMeta::default() };
        source.apply(meta, &set.encode());
        source.drain_effects().for_each(drop);
        source.begin_checkpoint();
        let (changes, _) = source.read_checkpoint(usize::MAX);
        let node_local = changes
            .into_iter()
            .filter_map(|it| Some(SnapshotItem { key: it.key, value: it.value? }));
        let node_local: Vec<SnapshotItem> =
            node_local.filter(|item| Store::is_node_local(&item.key)).collect();
        assert!(!node_local.is_empty());
        let membership = Arc::new(Membership::initial(BTreeMap::new()));
        let header =
            SnapshotHeader { at: Position::ZERO, membership, digest: source.digest(), bytes: 0 };
        let mut incoming = IncomingSnapshot::new(Store::empty(), header);
        incoming.load_items(&node_local).unwrap_err();
        assert!(!incoming.is_valid);
    }
}
