//! The formats that the command line and the HTTP API share. The formats are stable, but these
//! functions are not part of the stable API.

pub mod duration;
pub mod escape;
pub mod json;
pub mod session_id;
pub mod top;
pub mod txn;
pub mod watch;
pub mod words;

use zabkeeper_tree::api::Path;

/// Parses a key. An empty key is an error, because it usually comes from an unset variable in a
/// script.
pub fn parse_key(key: &str) -> Result<Path, String> {
    match key {
        "" => Err("it is empty, perhaps a variable that is not set; the root is /".to_owned()),
        key => Path::parse(key).map_err(|error| error.to_string()),
    }
}
