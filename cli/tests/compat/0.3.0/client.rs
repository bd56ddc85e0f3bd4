//! A program that uses what the client library of 0.3.0 added. It must compile and run with every later version.
//! NEVER CHANGE THIS FILE. What a later release adds is used in a file of that release.

use futures_core::Stream;
use std::error::Error;
use std::time::{Duration, Instant};
use zabkeeper_client::api::{AccessMode, AccessName, Grant, Path, Permission, RoleInfo, UserInfo};
use zabkeeper_client::kv::{
    self, AsyncClient, AsyncEntries, AsyncLock, AsyncTransaction, AsyncWatch, Entry, Event, Options,
};
use zabkeeper_client::types::Revision;
use zabkeeper_client::{AccessOperations, IssuedToken, SharedClient, Tls, format_token, parse_token};

type Outcome = Result<(), Box<dyn Error + Send + Sync>>;

const TIMEOUT: Duration = Duration::from_secs(60);

/// `admin` is the directory with the certificate of that user.
pub fn run(nodes: &str, admin: &std::path::Path) -> Outcome {
    let options = Options::new(nodes)?.timeout(TIMEOUT).session_timeout(TIMEOUT)?.tls(Tls::from_dir(admin)?);
    let client = AsyncClient::open(options.clone())?.with_timeout(TIMEOUT);
    // The client works with any executor, and its futures can move between threads.
    pollster::block_on(sent(values(&client)))?;
    pollster::block_on(sent(transactions(&client)))?;
    let runtime = tokio::runtime::Builder::new_current_thread().build()?;
    runtime.block_on(sent(watches(&client)))?;
    runtime.block_on(sent(locks(&client)))?;

    let blocking = kv::Client::from(client);
    assert!(blocking.get("v3/visits")?.is_some());
    let _: AsyncClient = blocking.into();
    users(SharedClient::open(options)?)
}

fn sent<T: Send>(value: T) -> T {
    value
}

fn traits() {
    fn shared<T: Send + Sync + Clone + 'static>() {}
    fn stream<T: Stream<Item = Result<I, kv::Error>> + Send + Unpin, I>() {}
    shared::<AsyncClient>();
    shared::<Tls>();
    stream::<AsyncWatch, Event>();
    stream::<AsyncEntries, Entry>();
    let _: fn(&str) -> Result<AsyncClient, kv::Error> = AsyncClient::connect;
}

async fn values(client: &AsyncClient) -> Outcome {
    assert_eq!(client.get("v3/color").await?, None);
    let revision: Revision = client.create("v3/color", "red").await?;
    assert_eq!(client.create("v3/color", "blue").await, Err(kv::Error::Exists));
    let red: Entry = client.get_local("v3/color").await?.ok_or("no such key")?;
    assert!(client.replace(&red, "green").await? > revision);
    assert_eq!(client.delete_unchanged(&red).await, Err(kv::Error::Changed));
    client.delete("v3/color").await?;

    client.update("v3/visits", |before: Option<&Entry>| if before.is_some() { "2" } else { "1" }).await?;
    assert_eq!(client.get("v3/visits").await?.ok_or("no such key")?.text(), Some("1"));
    client.set_with_ttl("v3/jobs/done/cache", "x", Duration::from_secs(600)).await?;
    let job: String = client.create_numbered("v3/jobs/job-", "a").await?;
    assert!(job.starts_with("v3/jobs/job-000"), "{job}");
    assert_eq!(keys(client.list("v3/jobs")?).await?, ["v3/jobs/done", &job]);
    assert_eq!(keys(client.list_all("v3/jobs")?).await?, ["v3/jobs/done", "v3/jobs/done/cache", &job]);
    client.delete_all("v3/jobs").await?;
    assert_eq!(client.delete("v3/jobs").await, Err(kv::Error::NotFound));
    Ok(())
}

async fn keys(mut entries: AsyncEntries) -> Result<Vec<String>, kv::Error> {
    let mut keys = Vec::new();
    while let Some(entry) = entries.next().await {
        keys.push(entry?.key().to_owned());
    }
    Ok(keys)
}

async fn transactions(client: &AsyncClient) -> Outcome {
    client.set("v3/txn/new", "job").await?;
    client.set("v3/txn/old/child", "").await?;
    let job = client.get("v3/txn/new").await?.ok_or("no such key")?;
    let take = || -> AsyncTransaction<'_> {
        let checked = client.transaction().if_exists("v3/txn/new").if_absent("v3/txn/taken");
        let checked = checked.if_unchanged(&job).if_value("v3/txn/new", "job");
        checked.delete("v3/txn/new").delete_all("v3/txn/old").create("v3/txn/taken", "me").set("v3/txn/count", "1")
    };
    let revision = take().commit().await?;
    assert_eq!(take().commit().await, Err(kv::Error::Changed));
    assert_eq!(client.get("v3/txn/taken").await?.map(|entry| entry.revision()), Some(revision));
    Ok(())
}

async fn watches(client: &AsyncClient) -> Outcome {
    client.set("v3/watched", "1").await?;
    let mut watch: AsyncWatch = client.watch("v3/watched")?;
    assert!(matches!(watch.next_within(TIMEOUT).await?, Some(Event::Set(entry)) if entry.text() == Some("1")));
    assert!(matches!(watch.next().await, Some(Ok(Event::Complete))));
    client.delete("v3/watched").await?;
    assert!(matches!(watch.next().await, Some(Ok(Event::Deleted(key))) if key == "v3/watched"));
    assert_eq!(watch.failure(), None);
    watch.canceller().cancel();
    assert!(watch.next().await.is_none() && watch.is_cancelled());
    Ok(())
}

async fn locks(client: &AsyncClient) -> Outcome {
    let mut first: AsyncLock = client.lock("v3/lock").await?;
    assert!(first.is_held(Duration::ZERO).await);
    assert!(first.lease_expiry().is_some_and(|until: Instant| until > Instant::now()));
    assert!(client.try_lock("v3/lock", Duration::ZERO).await?.is_none());
    let token: Revision = first.token();
    drop(first);
    let second = client.try_lock("v3/lock", TIMEOUT).await?.ok_or("a dropped lock is released")?;
    assert!(second.token() > token);
    second.release_within(TIMEOUT).await?;

    let elected: AsyncLock = client.elect("v3/leader", "me").await?;
    let registered: AsyncLock = client.register("v3/services/1", "10.0.0.5:80").await?;
    assert_eq!(client.get("v3/leader").await?.ok_or("no leader")?.text(), Some("me"));
    elected.release().await?;
    registered.release().await?;
    assert_eq!(client.get("v3/services/1").await?, None);
    Ok(())
}

fn users(mut admin: SharedClient) -> Outcome {
    let me = admin.whoami()?;
    assert!(me.is_admin && me.mode == AccessMode::Off);
    let name: AccessName = "reports".parse()?;
    let grant = |permission| Grant { prefix: Path::parse("v3").expect("a key"), permission };
    admin.add_role(&name, &[grant(Permission::Write)])?;
    admin.add_grants(&name, &[grant(Permission::Read)])?;
    admin.remove_grants(&name, &[grant(Permission::Write)])?;
    admin.add_user(&name, &[])?;
    admin.grant_role(&name, &name)?;
    let issued: IssuedToken = admin.add_token(&name)?;
    assert_eq!(parse_token(&format_token(&issued.token))?, issued.token);

    assert_eq!(admin.roles()?, [RoleInfo::new(name.clone(), vec![grant(Permission::Read)])]);
    let user: UserInfo = admin.users()?.into_iter().find(|user| user.name == name).ok_or("no such user")?;
    assert_eq!((user.roles, user.token_ids), (vec![name.clone()], vec![issued.id]));
    admin.revoke_role(&name, &name)?;
    admin.delete_role(&name)?;
    admin.delete_user(&name)?;
    Ok(())
}
