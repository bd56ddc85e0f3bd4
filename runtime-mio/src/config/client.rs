//! The configuration of a client.

use super::address::take_request_addr;
use super::error::{ConfigError, ConfigErrorKind};
use super::fields::HOST_FIELDS;
use super::file::{parse_root, read_config, resolve_path_field};
use super::json::{JsonValue, ObjectFields};
use std::collections::BTreeSet;
use std::fs::File;
use std::path::{Path, PathBuf};

/// The configuration of a client: the addresses of the nodes, in the order of the file.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ClientConfig {
    /// The addresses at which nodes serve clients, as `host:port`. There is at least one.
    pub endpoints: Vec<String>,
    /// Number of nodes in the file that have no client address. A server's file need not contain
    /// the client addresses of other nodes.
    pub nodes_without_address: usize,
}

impl ClientConfig {
    /// Reads a client's configuration file: `{"Peer": [{"RequestAddr": "host:port"}, ...]}`. A
    /// server's file is accepted, too.
    pub fn load(path: &Path) -> Result<Self, ConfigError> {
        Self::parse(&path.display().to_string(), &read_config(path)?)
    }

    /// The directory with the certificate of the node whose configuration file is at `path`, if
    /// that node requires its clients to use TLS. A client on its machine can then act as a node.
    pub fn load_tls_dir(path: &Path) -> Result<Option<PathBuf>, ConfigError> {
        Self::find_tls_dir(path, false)
    }

    /// Like [`Self::load_tls_dir`]. With `prefers_tls`, it also returns the directory of a node that
    /// requires TLS only between nodes, if this user can read it.
    #[doc(hidden)]
    pub fn find_tls_dir(path: &Path, prefers_tls: bool) -> Result<Option<PathBuf>, ConfigError> {
        let file = path.display().to_string();
        let mut root = parse_root(&file, &read_config(path)?)?;
        let Some(JsonValue::Object(fields)) = root.take("Tls") else { return Ok(None) };
        let text = |name: &str| match fields.iter().find(|it| it.0.eq_ignore_ascii_case(name)) {
            Some((_, JsonValue::Text(text))) => Some(text.as_str()),
            _ => None,
        };
        let mode = text("Mode").unwrap_or("require").to_ascii_lowercase();
        let [ca, cert, key] = ["Ca", "Cert", "Key"].map(|it| Path::new(text(it).unwrap_or("")));
        let has_usual_names = ca.ends_with("ca.crt")
            && ["node.crt", "tls.crt"].iter().any(|name| cert == ca.with_file_name(name))
            && (key == cert || key == cert.with_extension("key"));
        // Here, plain text works too, but the other nodes may show less to an anonymous client.
        let is_optional = prefers_tls
            && mode == "require-internode"
            && has_usual_names
            && resolve_path_field(path, "Tls.Key", key).is_ok_and(|key| File::open(key).is_ok());
        if mode != "require" && !is_optional {
            return Ok(None);
        }
        if !has_usual_names {
            let message = "a client can use these files only as ca.crt, node.crt and node.key in \
                           one directory; name a client's directory with --tls";
            return Err(root.contradiction("Tls", message));
        }
        Ok(resolve_path_field(path, "Tls.Ca", ca)?.parent().map(Path::to_owned))
    }

    /// Parses the text of a client's configuration file. `file` is its name in error messages. A
    /// server's configuration is accepted, too, even if some of its nodes have no client address.
    pub fn parse(file: &str, text: &str) -> Result<Self, ConfigError> {
        let mut root = parse_root(file, text)?;
        let host = root.take("Host");
        let is_server_file = host.is_some();
        let peers = root.take_list("Peer")?.unwrap_or_default();
        let peers = peers.into_iter().enumerate();
        let peers = peers.map(|(index, json)| (format!("Peer[{index}]"), json));
        let nodes = host.into_iter().map(|json| ("Host".to_owned(), json)).chain(peers);
        let missing_hint = "a client needs {\"Peer\": [{\"RequestAddr\": \"host:port\"}, ...]}";
        let mut endpoints = Vec::new();
        let mut nodes_without_address = 0;
        let mut listed = BTreeSet::new();
        for (json_path, json) in nodes {
            let mut node = ObjectFields::new(file, &json_path, json, &HOST_FIELDS)?;
            match take_request_addr(&mut node)?.map(|addr| addr.advertised) {
                Some(addr) if !listed.insert(addr.clone()) => {}
                Some(addr) => endpoints.push(addr),
                None if is_server_file => nodes_without_address += 1,
                None => {
                    return Err(node.error("RequestAddr", ConfigErrorKind::Missing(missing_hint)));
                }
            }
        }
        if endpoints.is_empty() {
            Err(root.error("Peer", ConfigErrorKind::Missing(missing_hint)))
        } else {
            Ok(Self { endpoints, nodes_without_address })
        }
    }
}
