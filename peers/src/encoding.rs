//! The parts of the encoding that the drivers for ZooKeeper and etcd share.

/// Name of a key. Its parent always exists, as ZooKeeper requires.
pub(crate) fn key_name(number: u32) -> String {
    format!("/bench-{number:08}")
}

/// Reads the big-endian number at `offset`, if `bytes` is long enough.
pub(crate) fn read_i32(bytes: &[u8], offset: usize) -> Option<i32> {
    let end = offset.checked_add(4)?;
    Some(i32::from_be_bytes(bytes.get(offset..end)?.try_into().ok()?))
}
