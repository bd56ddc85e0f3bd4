//! The users that SASL can authenticate, and the format of their file.

use super::hashes::{REALM, latin1_or_utf8, password_hash};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};
use zabkeeper_tree::api::Secret;

/// Every write of a connection carries its ids to the log.
const MAX_NAME_BYTES: usize = 255;

/// The users of SASL DIGEST-MD5. Only hashes of their passwords are kept.
#[derive(Clone, PartialEq, Eq)]
pub struct SaslUsers(BTreeMap<String, [Secret; 2]>);

/// The current users. All clones see a replacement, so it also applies to open connections.
#[derive(Clone, Debug)]
pub struct SharedSaslUsers(Arc<Mutex<Arc<SaslUsers>>>);

/// Why a file of users is invalid. It never quotes the file, since any part may be a password.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SaslUsersError {
    line: Option<usize>,
    reason: String,
}

impl SaslUsers {
    /// Parses lines of `name:password` in UTF-8.
    ///
    /// The first colon ends the name. Spaces around both parts are ignored, and so is a pair of
    /// double quotes around the password. Lines that begin with `#` are comments.
    ///
    /// A file with only comments has no users. An empty one is invalid, because it may be in the
    /// middle of being written.
    pub fn parse(file: &[u8]) -> Result<Self, SaslUsersError> {
        let mut users = BTreeMap::new();
        let mut line_of_user = BTreeMap::new();
        for (bytes, line) in split_lines(file).zip(1..) {
            let error = |reason: String| SaslUsersError { line: Some(line), reason };
            let Some((name, password)) = parse_line(bytes).map_err(error)? else { continue };
            if let Some(first) = line_of_user.insert(name, line) {
                return Err(error(format!("line {first} has the same name; remove one of them")));
            }
            users.insert(name.to_owned(), hash_in_both_encodings(name, password));
        }
        if users.is_empty() && !file.contains(&b'#') {
            let reason =
                "it is empty; add lines of NAME:PASSWORD, or a comment (#) for no users".to_owned();
            return Err(SaslUsersError { line: None, reason });
        }
        Ok(Self(users))
    }

    /// Takes the names and passwords of a JAAS file. The last password of a name counts.
    pub fn from_passwords(users: &[(String, String)]) -> Self {
        let hashes = users
            .iter()
            .map(|(name, password)| (name.clone(), hash_in_both_encodings(name, password)));
        Self(hashes.collect())
    }

    /// The number of users.
    pub fn count(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn password_hashes(&self, name: &str) -> Option<[Secret; 2]> {
        self.0.get(name).copied()
    }
}

impl SharedSaslUsers {
    /// The users at this moment.
    pub fn current(&self) -> Arc<SaslUsers> {
        Arc::clone(&self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Sets the users for all later logins. Connections keep the ids that they have.
    pub fn replace(&self, users: SaslUsers) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Arc::new(users);
    }
}

impl From<SaslUsers> for SharedSaslUsers {
    fn from(users: SaslUsers) -> Self {
        Self(Arc::new(Mutex::new(Arc::new(users))))
    }
}

impl PartialEq for SharedSaslUsers {
    fn eq(&self, other: &Self) -> bool {
        self.current() == other.current()
    }
}

impl Eq for SharedSaslUsers {}

/// Java and Cyrus SASL hash ISO-8859-1 where they can, and kazoo always hashes UTF-8.
fn hash_in_both_encodings(name: &str, password: &str) -> [Secret; 2] {
    let realm = REALM.as_bytes();
    [
        password_hash(&latin1_or_utf8(name), realm, &latin1_or_utf8(password)),
        password_hash(name.as_bytes(), realm, password.as_bytes()),
    ]
}

/// Lines end with LF, CRLF or CR.
fn split_lines(file: &[u8]) -> impl Iterator<Item = &[u8]> {
    file.split(|byte| *byte == b'\n')
        .flat_map(|line| line.trim_suffix(b"\r").split(|byte| *byte == b'\r'))
}

/// The name and the password, or `None` for a comment or an empty line.
fn parse_line(line: &[u8]) -> Result<Option<(&str, &str)>, String> {
    let line = line.strip_prefix("\u{feff}".as_bytes()).unwrap_or(line).trim_ascii();
    if line.starts_with(b"#") {
        return Ok(None);
    }
    let text = str::from_utf8(line).ok().filter(|text| !text.contains('\0'));
    let text = text.ok_or("it is not UTF-8; save the file as UTF-8")?.trim();
    if text.is_empty() {
        return Ok(None);
    }
    let before_colon = text.split(':').next().unwrap_or_default();
    if before_colon.starts_with("user_") && before_colon.contains('=') {
        return Err(r#"it is in JAAS syntax; write user_NAME="PASSWORD" as NAME:PASSWORD"#.into());
    }
    let (name, password) = text.split_once(':').ok_or("it has no colon; write NAME:PASSWORD")?;
    let (name, password) = (name.trim(), unquote(password.trim()));
    if name.is_empty() || password.is_empty() {
        return Err("the name or the password is empty; write NAME:PASSWORD".into());
    }
    if name.len() > MAX_NAME_BYTES || name.contains(char::is_control) {
        return Err(format!(
            "use a name of at most {MAX_NAME_BYTES} bytes of printable characters"
        ));
    }
    Ok(Some((name, password)))
}

fn unquote(text: &str) -> &str {
    text.strip_circumfix('"', '"').unwrap_or(text)
}

impl fmt::Debug for SaslUsers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SaslUsers").field("count", &self.count()).finish_non_exhaustive()
    }
}

impl fmt::Display for SaslUsersError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(line) = self.line {
            write!(f, "line {line}: ")?;
        }
        f.write_str(&self.reason)
    }
}

impl std::error::Error for SaslUsersError {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn line_ends_marks_comments_spaces_and_quotes_do_not_change_the_users() {
        let expected = SaslUsers::parse(b"kafka:a:b #c\nsolr:d").unwrap();
        assert_eq!(
            expected.password_hashes("kafka"),
            Some(hash_in_both_encodings("kafka", "a:b #c"))
        );
        for file in [
            "\u{feff}kafka:a:b #c\r\nsolr:d\r\n".as_bytes(),
            b"kafka:a:b #c\rsolr:d\r",
            b"# J\xfcrgen: brokers\n\n  kafka : a:b #c \t\n  # search\nsolr:\"d\"\n\n",
        ] {
            assert_eq!(SaslUsers::parse(file).as_ref(), Ok(&expected), "{}", file.escape_ascii());
        }
        let quoted = SaslUsers::parse(br#"a:" "b" ""#).unwrap();
        assert_eq!(quoted.password_hashes("a"), Some(hash_in_both_encodings("a", r#" "b" "#)));
    }

    #[test]
    fn errors_name_the_line_and_quote_nothing() {
        let long_name = format!("{}:secret", "n".repeat(MAX_NAME_BYTES + 1));
        for (file, expected) in [
            (&b"a:b\r\n\r\nsecret"[..], "line 3: it has no colon"),
            (b":secret", "line 1: the name or the password is empty"),
            (b"secret:\"\"", "line 1: the name or the password is empty"),
            (b"secret:a\n#\nsecret:b", "line 3: line 1 has the same name"),
            (b"user_a=\"secret:1\";", "line 1: it is in JAAS syntax"),
            (b"a:secret\xe4", "line 1: it is not UTF-8"),
            (b"a\0:\0b\0", "line 1: it is not UTF-8"),
            (b"a\x1b:secret", "line 1: use a name of at most 255 bytes"),
            (long_name.as_bytes(), "line 1: use a name of at most 255 bytes"),
            (b" \n", "it is empty"),
        ] {
            let error = SaslUsers::parse(file).unwrap_err().to_string();
            assert!(error.starts_with(expected) && !error.contains("secret"), "{error}");
        }
    }
}
