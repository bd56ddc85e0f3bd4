//! The examples of `docs/client.md` that need TLS.
//!
//! ```text
//! zabkeeper dev --tls &
//! ZABKEEPER_TLS=DIR cargo run -p zabkeeper-client --example access
//! ```

use std::error::Error;
use std::fs;
use zabkeeper_client::api::{AccessMode, AccessName, Grant, Path, Permission};
use zabkeeper_client::kv::{self, Client, Options};
use zabkeeper_client::{AccessOperations, Tls};

type ExampleResult = Result<(), Box<dyn Error>>;

fn main() -> ExampleResult {
    let configured = std::env::var("ZABKEEPER_ENDPOINTS");
    let nodes = configured.as_deref().unwrap_or("127.0.0.1:4213,127.0.0.1:4223,127.0.0.1:4233");
    let tls = Tls::from_env()?.ok_or("set ZABKEEPER_TLS to the directory of admin")?;
    run(nodes, tls.dir())
}

/// Runs the examples with the certificate of `admin` in `dir`.
pub(crate) fn run(nodes: &str, dir: &std::path::Path) -> ExampleResult {
    let options = Options::new(nodes)?.tls(Tls::from_dir(dir)?);
    let client = Client::open(options)?;

    let mut admin = client.shared().clone();
    let previous_mode = admin.whoami()?.mode;
    let name: AccessName = "billing".parse()?;
    let prefix = Path::parse("billing")?;
    admin.add_role(&name, &[Grant { prefix, permission: Permission::Write }])?;
    admin.add_user(&name, std::slice::from_ref(&name))?;
    let issued = admin.add_token(&name)?;
    admin.set_access_mode(AccessMode::On)?;

    let user_dir = tempfile::tempdir()?;
    fs::copy(dir.join("ca.crt"), user_dir.path().join("ca.crt"))?;
    let tls = Tls::from_dir(&user_dir)?.token(issued.token);
    let billing = Client::open(Options::new(nodes)?.tls(tls))?;
    billing.set("billing/total", "12")?;
    assert_eq!(billing.set("search/shards", "0"), Err(kv::Error::PermissionDenied));

    admin.revoke_token(&name, issued.id)?;
    let refused = billing.set("billing/total", "13");
    assert!(matches!(refused, Err(kv::Error::Authentication(_) | kv::Error::PermissionDenied)));

    admin.set_access_mode(previous_mode)?;
    admin.delete_user(&name)?;
    admin.delete_role(&name)?;
    Ok(())
}
