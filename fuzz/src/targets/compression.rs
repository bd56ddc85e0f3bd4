//! Fuzz target for the compressed values of tables, and the compressed records of the journal and
//! the history.

use zabkeeper_core::zab::Record;
use zabkeeper_runtime_mio::storage::compression::{CompressedCommands, compress, decompress};

/// Reads the input as a compressed value and as a compressed record. Also compresses it.
pub fn compressed_values(input: &[u8]) {
    if let Some(value) = decompress(input) {
        assert!(value.len() <= 255 * input.len());
    }
    if let Ok((record, stored)) = CompressedCommands::decode_record(input) {
        let Record::Append { entries, commit } = &record else { panic!("{record:?}") };
        let mut reencoded = Vec::new();
        CompressedCommands::compress(entries).encode_record(
            entries.clone(),
            *commit,
            &mut reencoded,
        );
        assert!(CompressedCommands::decode_record(&reencoded).is_ok_and(|(it, _)| it == record));
        // The history encodes the stored commands again.
        stored.encode_record(entries.clone(), *commit, &mut Vec::new());
    }
    let value = input.repeat(8192_usize.div_ceil(input.len().max(1)));
    if let Some(compressed) = compress(&value) {
        assert!(compressed.len() <= value.len() / 4 * 3);
        assert!(decompress(&compressed).is_some_and(|it| it.as_slice() == value));
    }
}
