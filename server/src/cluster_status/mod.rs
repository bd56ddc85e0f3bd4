//! Queries the status of all nodes of an ensemble.
//!
//! ```no_run
//! use zabkeeper_client::ClientOptions;
//! use zabkeeper_server::cluster_status::ClusterStatus;
//!
//! let cluster = ClusterStatus::query(&ClientOptions::new(vec!["10.0.0.1:5003".into()]))?;
//! if let Some(leader) = cluster.leader() {
//!     println!("{} leads", leader.node);
//! }
//! # Ok::<(), zabkeeper_client::ClientError>(())
//! ```

mod json;
mod lost_data;
mod query;
mod quorum;
mod release;
mod reports;
mod responses;
mod security;
mod server_lines;
mod session_clients;
mod split_brain;
mod summary;
mod text;

pub use json::members_json;
pub use reports::{NO_ADDRESS_ERROR, NodeReport};
#[doc(hidden)]
pub use session_clients::SessionClients;
pub use summary::ClusterStatus;
pub use text::describe_issue;
pub use zabkeeper_runtime_mio::parts::role_name;
