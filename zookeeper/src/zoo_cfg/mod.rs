//! ZooKeeper's configuration: `zoo.cfg`, its dynamic file, and `myid`. The caller reads the files.

mod autocreate;
mod diagnostic;
mod differences;
pub(crate) mod encoding;
mod groups;
mod http;
mod java_flags;
mod logins;
mod properties;
mod quorum_tls;
mod script;
mod script_words;
mod server;
mod settings;
mod tls;
mod unsupported;

pub use autocreate::{AutocreateSettings, NO_AUTOCREATE_VARIABLE};
pub use diagnostic::{Diagnostic, Location};
pub use http::{HttpPort, HttpSettings};
pub use java_flags::{JAAS_FLAG, JavaFlags};
pub use logins::LoginSettings;
pub use properties::{Properties, Property};
pub use quorum_tls::QuorumTls;
pub use script::ScriptVariables;
pub use server::{Host, Server};
pub use settings::{DYNAMIC_FILE_KEY, ZooConfig, parse_myid};
pub use tls::{JavaStore, Password, StoreFormat, TlsPort};
