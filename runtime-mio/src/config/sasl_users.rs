//! The file that `ZooKeeper.SaslUsersFile` names.

use crate::text::Utf8Reader;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;
use zabkeeper_zookeeper::SaslUsers;

const MAX_FILE_BYTES: u64 = 1 << 20;

/// Errors never quote the file.
pub(crate) fn read_sasl_users(file: &Path) -> io::Result<SaslUsers> {
    read_and_parse(file).map_err(|error| {
        let text = format!("cannot read the SASL users in {}: {error}", file.display());
        io::Error::new(error.kind(), text)
    })
}

fn read_and_parse(file: &Path) -> io::Result<SaslUsers> {
    let mut text = Vec::new();
    Utf8Reader::new(File::open(file)?).take(MAX_FILE_BYTES + 1).read_to_end(&mut text)?;
    if text.len() as u64 > MAX_FILE_BYTES {
        let reason = format!("the file has more than {MAX_FILE_BYTES} bytes; check its name");
        return Err(io::Error::new(io::ErrorKind::InvalidData, reason));
    }
    SaslUsers::parse(&text).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn utf16_is_converted_and_a_large_file_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("users");
        let units = "\u{feff}jörg:pässword\r\n".encode_utf16();
        fs::write(&file, units.flat_map(u16::to_le_bytes).collect::<Vec<_>>()).unwrap();
        let expected = SaslUsers::parse("jörg:pässword".as_bytes()).unwrap();
        assert_eq!(read_sasl_users(&file).unwrap(), expected);

        File::create(&file).unwrap().set_len(MAX_FILE_BYTES + 1).unwrap();
        let error = read_sasl_users(&file).unwrap_err().to_string();
        assert!(error.contains("users: the file has more than"), "{error}");
    }
}
