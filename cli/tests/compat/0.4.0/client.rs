//! A program that uses what the client library of 0.4.0 added. It must compile and run with every later version.
//! NEVER CHANGE THIS FILE. What a later release adds is used in a file of that release.

use std::error::Error;
use std::time::Duration;
use zabkeeper_client::kv::{self, AsyncClient, Client, Entry, Event, Options};

const TIMEOUT: Duration = Duration::from_secs(60);
const PROTECTED: &str = "late/acl";

/// The nodes have the content of `converted.zkb`, in which an ACL hides the value of `late/acl`.
pub fn run(nodes: &str) -> Result<(), Box<dyn Error + Send + Sync>> {
    let client = Client::open(Options::new(nodes)?.timeout(TIMEOUT))?;
    assert!(client.list("late")?.any(|entry| entry == Err(kv::Error::PermissionDenied)));
    let entries: Vec<Entry> = client.list("late")?.partial().collect::<Result<_, _>>()?;
    let protected: Vec<&str> = entries.iter().filter(|entry| entry.is_protected()).map(Entry::key).collect();
    assert!(protected.iter().any(|key| *key == PROTECTED) && protected.len() == 2, "{protected:?}");
    assert!(entries.iter().any(|entry| entry.key() == "late/m"));

    let mut watch = client.watch("late")?;
    while !matches!(watch.next_within(TIMEOUT)?.ok_or("no event")?, Event::Complete) {}
    let protected: Vec<String> = watch.protected_keys();
    assert!(protected.iter().any(|key| *key == PROTECTED) && protected.len() == 2, "{protected:?}");
    assert_ne!(kv::Error::AclRemoved, kv::Error::Unknown);

    let client = AsyncClient::from(client);
    pollster::block_on(async {
        let mut listed = client.list("late")?.partial();
        for entry in entries.iter().filter(|entry| entry.key() <= PROTECTED) {
            assert_eq!(&listed.next().await.ok_or("too few keys")??, entry);
        }
        let mut watch = client.watch("late")?;
        while !matches!(watch.next_within(TIMEOUT).await?.ok_or("no event")?, Event::Complete) {}
        assert_eq!(watch.protected_keys(), protected);
        Ok(())
    })
}
