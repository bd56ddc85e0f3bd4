//! `get --acl`: prints the ZooKeeper ACL of a key.

use crate::acl::acl_entries;
use crate::exit::{Failure, REFUSED};
use crate::keys::{key_failure, not_found, printable_path};
use crate::output::{self, OutputFormat};
use serde_json::json;
use std::io::{self, Write};
use zabkeeper_client::ClientError;
use zabkeeper_core::types::Revision;
use zabkeeper_server::formats::json::acl_json;
use zabkeeper_tree::api::{Path, Response};

/// Prints the response to a query for the ACL of `path`.
pub(super) fn print_acl(
    response: Response,
    revision: Revision,
    path: &Path,
    format: OutputFormat,
) -> Result<(), Failure> {
    let acl = match response {
        Response::Acl(Some(acl)) => acl,
        Response::Acl(None) => return Err(not_found(path)),
        Response::PermissionDenied => return Err(acl_failure(path, ClientError::PermissionDenied)),
        _ => return Err(Failure::new(REFUSED, "the node did not answer with an ACL")),
    };
    let mut out = io::stdout().lock();
    match format {
        OutputFormat::Json => {
            let fields =
                json!({"key": path.to_string(), "revision": revision.get(), "acl": acl_json(&acl)});
            output::print_json(&mut out, fields)?;
        }
        OutputFormat::Text => {
            for entry in acl_entries(&acl) {
                writeln!(out, "{}", output::escape_controls(&entry))?;
            }
        }
    }
    Ok(out.flush()?)
}

pub(super) fn acl_failure(path: &Path, error: ClientError) -> Failure {
    if error != ClientError::PermissionDenied {
        return key_failure(path, error);
    }
    let message = format_args!(
        "{}: permission denied: the ACL itself, or a role, forbids reading it. Use an admin's \
         credentials, or run `zabkeeper backup FILE` on a node's machine, and add --from FILE",
        printable_path(path)
    );
    Failure::new(REFUSED, message)
}
