//! A table of connections by id, with constant lookup time. Ids are never reused.

use crate::types::ids::ConnId;
use alloc::vec::Vec;

/// The number of low bits of a connection id that hold the connection's index in the table. The
/// other bits hold a sequence number.
const SLOT_BITS: u32 = 21;

/// A table with one value for each connection.
#[derive(Clone, Debug)]
pub struct ConnTable<T> {
    slots: Vec<(ConnId, Option<T>)>,
    free_slots: Vec<usize>,
    insert_count: u64,
}

/// The index of a connection in its [`ConnTable`]. Other tables can use the same index for the
/// connection. Indexes stay small, because the index of a removed connection is reused.
pub const fn slot_index(conn: ConnId) -> usize {
    (conn.get() & ((1 << SLOT_BITS) - 1)) as usize
}

impl<T> Default for ConnTable<T> {
    fn default() -> Self {
        Self { slots: Vec::new(), free_slots: Vec::new(), insert_count: 0 }
    }
}

impl<T> ConnTable<T> {
    /// Stores the value `value` for a new connection, and returns the id of the connection.
    pub fn insert(&mut self, value: T) -> ConnId {
        self.insert_count += 1;
        let index = self.free_slots.pop().unwrap_or(self.slots.len());
        let conn = ConnId::new(self.insert_count << SLOT_BITS | index as u64);
        match self.slots.get_mut(index) {
            Some(slot) => *slot = (conn, Some(value)),
            None => self.slots.push((conn, Some(value))),
        }
        conn
    }

    /// The value stored for a connection; `None` if the connection is not in the table.
    pub fn get(&self, conn: ConnId) -> Option<&T> {
        let (owner, value) = self.slots.get(slot_index(conn))?;
        value.as_ref().filter(|_| *owner == conn)
    }

    /// A mutable reference to the value stored for a connection; `None` if the connection is not in
    /// the table.
    pub fn get_mut(&mut self, conn: ConnId) -> Option<&mut T> {
        let (owner, value) = self.slots.get_mut(slot_index(conn))?;
        value.as_mut().filter(|_| *owner == conn)
    }

    /// Removes a connection from the table, and returns the value stored for it; `None` if the
    /// connection is not in the table.
    pub fn remove(&mut self, conn: ConnId) -> Option<T> {
        let (owner, value) = self.slots.get_mut(slot_index(conn))?;
        let value = value.take_if(|_| *owner == conn)?;
        self.free_slots.push(slot_index(conn));
        Some(value)
    }

    /// The id of the connection that currently has this index; `None` if the index is free.
    pub fn id_at_slot(&self, slot: usize) -> Option<ConnId> {
        self.slots.get(slot).filter(|(_, value)| value.is_some()).map(|(conn, _)| *conn)
    }

    /// All values, in the order of their indexes.
    pub fn iter(&self) -> impl Iterator<Item = (ConnId, &T)> {
        self.slots.iter().filter_map(|(conn, value)| Some((*conn, value.as_ref()?)))
    }

    /// Mutable references to all values, in the order of their indexes.
    pub fn iter_mut(&mut self) -> impl Iterator<Item = (ConnId, &mut T)> {
        self.slots.iter_mut().filter_map(|(conn, value)| Some((*conn, value.as_mut()?)))
    }

    /// True if the table has no connections.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Number of connections.
    pub fn len(&self) -> usize {
        self.slots.len() - self.free_slots.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slots_are_reused_but_ids_are_not() {
        let mut table = ConnTable::default();
        let a = table.insert('a');
        let b = table.insert('b');
        assert_eq!((slot_index(a), slot_index(b), table.len()), (0, 1, 2));
        assert_eq!(table.remove(a), Some('a'));
        assert_eq!(table.remove(a), None);
        assert_eq!((table.get(a), table.id_at_slot(0)), (None, None));
        let c = table.insert('c');
        assert_eq!((slot_index(c), table.id_at_slot(0)), (slot_index(a), Some(c)));
        assert_ne!(c, a);
        assert!(table.get(a).is_none() && table.get_mut(a).is_none());
        assert_eq!(table.remove(a), None);
        assert_eq!(table.get(c), Some(&'c'));
        assert_eq!(table.iter().map(|(conn, _)| conn).collect::<Vec<_>>(), [c, b]);
        assert_eq!((table.remove(b), table.remove(c)), (Some('b'), Some('c')));
        assert!(table.is_empty());
        assert_eq!(table.get(ConnId::new(u64::MAX)), None);
    }
}
