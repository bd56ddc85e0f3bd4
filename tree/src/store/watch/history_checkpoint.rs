//! Stores the history of recent changes in checkpoints, so that it survives a restart. Each
//! checkpoint replaces the history of the previous one.

use super::history_block::HistoryBlock;
use crate::store::snapshot::format::ElementKind;
use alloc::collections::VecDeque;
use alloc::sync::Arc;
use zabkeeper_core::zab::ItemChange;

/// A history that is being written to a checkpoint.
#[derive(Clone, Debug)]
pub(crate) struct HistoryWriter {
    unwritten_blocks: VecDeque<Arc<HistoryBlock>>,
    /// Index of the next element to write, counted from 0.
    next_index: u16,
    /// Number of history elements in the previous checkpoint.
    previous_block_count: u16,
    /// Number of history elements written to this checkpoint. Deletions do not count.
    written_block_count: u16,
}

impl HistoryWriter {
    pub(crate) const fn new(unwritten: VecDeque<Arc<HistoryBlock>>, previous_count: u16) -> Self {
        Self {
            unwritten_blocks: unwritten,
            next_index: 0,
            previous_block_count: previous_count,
            written_block_count: 0,
        }
    }

    /// Returns the next change to write, or `None` at the end. If the previous checkpoint had more
    /// history elements, the last changes delete the surplus ones.
    pub(super) fn next_change(&mut self) -> Option<ItemChange> {
        let index = self.next_index;
        let value = self.unwritten_blocks.pop_front().map(|block| block.encode());
        if value.is_none() && index >= self.previous_block_count {
            return None;
        }
        self.next_index += 1;
        self.written_block_count += u16::from(value.is_some());
        let [high, low] = index.to_be_bytes();
        let key = [ElementKind::HistoryBlock as u8, high, low].as_slice().into();
        Some(ItemChange { key, value })
    }

    /// Number of history elements written to this checkpoint. Deletions do not count.
    pub(super) const fn written_block_count(&self) -> u16 {
        self.written_block_count
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec::Vec;
    use zabkeeper_core::types::Revision;

    #[test]
    fn surplus_blocks_of_previous_checkpoint_are_deleted() {
        let block = HistoryBlock::empty_after(Revision::new(1));
        let mut writer = HistoryWriter::new([Arc::new(block.clone())].into(), 3);
        let elements: Vec<ItemChange> = core::iter::from_fn(|| writer.next_change()).collect();
        let values: Vec<_> = elements.iter().map(|element| element.value.clone()).collect();
        assert_eq!(values, [Some(block.encode()), None, None]);
        assert_eq!(elements[2].key.as_slice(), [4, 0, 2], "state stores hold these bytes");
        assert_eq!(writer.written_block_count(), 1);
    }
}
