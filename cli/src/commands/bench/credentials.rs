//! The TLS settings with which a load connects.

use crate::exit::{Failure, OTHER_FAILURE};
use std::fs;
use std::path::Path as FilePath;
use zabkeeper_client::{AccessOperations, Client, ClientError, Options, Tls};
use zabkeeper_load::{LoadTls, ROOT_PATH};
use zabkeeper_tree::api::{AccessError, AccessMode, AccessName, Grant, Path, Permission};

/// The name of the user and of the role of `--access`.
const USER_NAME: &str = "bench";

pub(super) fn client_options(endpoints: Vec<String>, tls: Option<&Tls>) -> Options {
    let options = Options::from_endpoints(endpoints);
    match tls {
        Some(tls) => options.tls(tls.clone()),
        None => options,
    }
}

pub(super) fn load_tls(endpoint_names: Vec<String>, tls: Option<&Tls>) -> Option<LoadTls> {
    tls.map(|tls| LoadTls { connector: tls.clone().into(), endpoint_names })
}

/// Creates a user with `read` and `write` on the keys of the load, and turns access on. Returns
/// the user's settings, whose directory is `dir`.
pub(super) fn create_user(
    endpoints: Vec<String>,
    admin_tls: &Tls,
    dir: &FilePath,
) -> Result<Tls, Failure> {
    let mut admin = Client::open(client_options(endpoints, Some(admin_tls)))?;
    let name = AccessName::parse(USER_NAME).expect("it has only letters");
    let prefix = Path::parse(ROOT_PATH).expect("it has only letters");
    let grants = [Permission::Read, Permission::Write]
        .map(|permission| Grant { prefix: prefix.clone(), permission });
    // With `--data-dir`, an earlier run may have left both.
    for deleted in [admin.delete_user(&name), admin.delete_role(&name)] {
        match deleted {
            Ok(_)
            | Err(ClientError::Access(AccessError::UserNotFound | AccessError::RoleNotFound)) => {}
            Err(error) => return Err(error.into()),
        }
    }
    admin.add_role(&name, &grants)?;
    admin.add_user(&name, std::slice::from_ref(&name))?;
    let token = admin.add_token(&name)?.token;
    admin.set_access_mode(AccessMode::On)?;
    fs::create_dir_all(dir)
        .and_then(|()| fs::copy(admin_tls.dir().join("ca.crt"), dir.join("ca.crt")))
        .map_err(|error| {
            Failure::new(OTHER_FAILURE, format_args!("cannot write {}: {error}", dir.display()))
        })?;
    Ok(Tls::from_dir(dir).map_err(ClientError::from)?.token(token))
}
