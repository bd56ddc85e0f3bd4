//! The file that `ZooKeeper.SaslUsersFile` or `ZooKeeper.JaasFile` names.

use std::fs::File;
use std::io::{self, Read};
use std::path::PathBuf;
use zabkeeper_runtime_mio::text::utf8_reader;
use zabkeeper_zookeeper::SaslUsers;
use zabkeeper_zookeeper::jaas::ServerLogin;

const MAX_FILE_BYTES: u64 = 1 << 20;

pub(crate) struct SaslUsersFile {
    pub(crate) path: PathBuf,
    pub(crate) is_jaas: bool,
}

impl SaslUsersFile {
    /// Errors never quote the file.
    pub(crate) fn read(&self) -> io::Result<SaslUsers> {
        self.read_and_parse().map_err(|error| {
            let text = format!("cannot read the SASL users in {}: {error}", self.path.display());
            io::Error::new(error.kind(), text)
        })
    }

    fn read_and_parse(&self) -> io::Result<SaslUsers> {
        let mut text = Vec::new();
        utf8_reader(File::open(&self.path)?).take(MAX_FILE_BYTES + 1).read_to_end(&mut text)?;
        if text.len() as u64 > MAX_FILE_BYTES {
            return Err(invalid_data(format!(
                "the file has more than {MAX_FILE_BYTES} bytes; check its name"
            )));
        }
        if !self.is_jaas {
            return SaslUsers::parse(&text).map_err(invalid_data);
        }
        let name = self.path.file_name().unwrap_or_default().to_string_lossy();
        match ServerLogin::parse(&name, &text).map_err(invalid_data)? {
            Some(login) => Ok(SaslUsers::from_passwords(&login.users)),
            None => Err(invalid_data("it has no section Server; add one with the users")),
        }
    }
}

fn invalid_data(reason: impl ToString) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn utf16_is_converted_and_a_large_file_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("users");
        let users = SaslUsersFile { path: file.clone(), is_jaas: false };
        let units = "\u{feff}jörg:pässword\r\n".encode_utf16();
        fs::write(&file, units.flat_map(u16::to_le_bytes).collect::<Vec<_>>()).unwrap();
        let expected = SaslUsers::parse("jörg:pässword".as_bytes()).unwrap();
        assert_eq!(users.read().unwrap(), expected);

        File::create(&file).unwrap().set_len(MAX_FILE_BYTES + 1).unwrap();
        let error = users.read().unwrap_err().to_string();
        assert!(error.contains("users: the file has more than"), "{error}");
    }
}
