//! A small certificate authority (CA) for one ensemble, as `zabkeeper certs` uses it.
//!
//! ```
//! use zabkeeper_server::certs::{Authority, Validity};
//!
//! # let dir = tempfile::tempdir()?;
//! # let dir = dir.path();
//! let authority = Authority::create("main")?;
//! authority.save(&dir.join("authority"))?;
//! authority.issue_node(&["127.0.0.1"], Validity::node())?.write(&dir.join("node"))?;
//! authority.issue_client("admin", Validity::client())?.write(&dir.join("admin"))?;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

mod authority;
mod credentials;
mod error;
mod files;
mod subject;
mod validity;

pub use authority::{Authority, Signer};
pub use credentials::{Credentials, IssuedCertificate};
pub use error::CertsError;
pub use files::{CA_FILE, CA_KEY_FILE, StagedFile, create_private_dir};
pub use subject::Subject;
pub use validity::Validity;
