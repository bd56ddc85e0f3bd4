//! A program that uses what the client library of 0.2.0 added. It must compile and run with every later version.
//! NEVER CHANGE THIS FILE. What a later release adds is used in a file of that release.

use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use zabkeeper_client::kv::{self, Client, Entries, Entry, Event, Options, Transaction};
use zabkeeper_client::store::{Expected, Lasts, Parents, Path, Reach, Step, Txn, Watch};
use zabkeeper_client::words::{Payload, ReadLevel, Revision};
use zabkeeper_client::{
    AsyncClient, AsyncWatching, Blocked, Calls, Canceller, ClientError, ClientOptions, Compared, Heard, Hook,
    Listing, Lock, Position, PositionError, Reply, RoleStatus, SessionState, Shared, Status, Traced, Watching,
    Written, endpoint_list,
};

type Outcome = Result<(), Box<dyn Error>>;

const TIMEOUT: Duration = Duration::from_secs(30);

pub fn run(nodes: &str) -> Outcome {
    let client = Client::connect(nodes)?.with_timeout(TIMEOUT);
    values(&client)?;
    listings(&client)?;
    transactions(&client)?;
    watches(&client)?;
    locks(&client)?;
    prefixes(nodes, &client)?;
    let options = ClientOptions { timeout: TIMEOUT, ..ClientOptions::new(endpoint_list(nodes)?) };
    plain_locks(&options)?;
    let runtime = tokio::runtime::Builder::new_current_thread().build()?;
    runtime.block_on(async_calls(&options))?;
    runtime.block_on(async_watches(&options))
}

/// Programs move these values between threads, and share some of them.
fn thread_safety() {
    fn shared<T: Send + Sync + Clone + 'static>() {}
    fn sent<T: Send + 'static>() {}
    shared::<Client>();
    shared::<Options>();
    shared::<Entry>();
    shared::<Event>();
    shared::<kv::Error>();
    shared::<AsyncClient>();
    shared::<Canceller>();
    sent::<Lock>();
    sent::<kv::Watch>();
    sent::<AsyncWatching>();
    sent::<Reply<Written>>();
}

fn is_certainly_not_done(error: &kv::Error) -> bool {
    use kv::Error::*;
    match error {
        Exists | NotFound | HasChildren | Changed => true,
        Invalid(why) | Unavailable(why) => !why.is_empty(),
        Unknown => false,
        _ => false,
    }
}

fn path(text: &str) -> Path {
    Path::parse(text).expect("a key")
}

fn bytes(text: &str) -> Payload {
    text.as_bytes().into()
}

fn values(client: &Client) -> Outcome {
    assert_eq!(client.get("v2/color")?, None);
    let revision: Revision = client.create("v2/color", "red")?;
    assert_eq!(client.create("v2/color", "blue"), Err(kv::Error::Exists));
    let red: Entry = client.get("v2/color")?.ok_or("no such key")?;
    assert_eq!((red.key(), red.name(), red.revision()), ("v2/color", "color", revision));
    assert_eq!((red.value(), red.text()), (&b"red"[..], Some("red")));
    assert_eq!(client.get_local("/v2/color")?.as_ref(), Some(&red));

    assert!(client.replace(&red, vec![0xff])? > revision);
    assert_eq!(client.replace(&red, "green"), Err(kv::Error::Changed));
    assert_eq!(client.delete_unchanged(&red), Err(kv::Error::Changed));
    let binary = client.get("v2/color")?.ok_or("no such key")?;
    assert_eq!(binary.text(), None);
    client.delete_unchanged(&binary)?;
    assert_eq!(client.delete("v2/color"), Err(kv::Error::NotFound));

    for _ in 0..2 {
        client.update("v2/visits", |before: Option<&Entry>| {
            let visits = before.and_then(|entry| entry.text()?.parse::<u64>().ok());
            (visits.unwrap_or(0) + 1).to_string()
        })?;
        client.set_with_ttl("v2/cache", "x", Duration::from_secs(600))?;
    }
    assert_eq!(client.get("v2/visits")?.ok_or("no such key")?.text(), Some("2"));
    assert_eq!(client.create_numbered("v2/jobs/job-", "a")?, "v2/jobs/job-0000000000");
    assert_eq!(client.delete("v2/jobs"), Err(kv::Error::HasChildren));
    client.delete_all("v2/jobs")?;

    for error in [client.set("a//b", ""), client.set("v2/large", vec![0; (1 << 20) + 1])] {
        let error = error.expect_err("an invalid request");
        assert!(matches!(error, kv::Error::Invalid(_)) && is_certainly_not_done(&error), "{error}");
    }
    let shared: &Shared = client.shared();
    shared.clone().set_with_ttl(&path("v2/cache"), bytes("y"), Duration::from_secs(600))?;
    Ok(())
}

fn listings(client: &Client) -> Outcome {
    for key in ["v2/list/a", "v2/list/b/c"] {
        client.set(key, key)?;
    }
    let keys = |entries: Entries| -> Result<Vec<String>, kv::Error> {
        entries.map(|entry| Ok(entry?.key().to_owned())).collect()
    };
    assert_eq!(keys(client.list("v2/list")?)?, ["v2/list/a", "v2/list/b"]);
    assert_eq!(keys(client.list_all("v2/list")?)?, ["v2/list/a", "v2/list/b", "v2/list/b/c"]);
    Ok(())
}

fn transactions(client: &Client) -> Outcome {
    client.set("v2/txn/new", "job")?;
    client.set("v2/txn/old/child", "")?;
    let job = client.get("v2/txn/new")?.ok_or("no such key")?;
    let take = || -> Transaction<'_> {
        let checked = client.transaction().if_exists("v2/txn/new").if_absent("v2/txn/taken");
        let checked = checked.if_unchanged(&job).if_value("v2/txn/new", "job");
        checked.delete("v2/txn/new").delete_all("v2/txn/old").create("v2/txn/taken", "me").set("v2/txn/count", "1")
    };
    let revision = take().commit()?;
    assert_eq!(take().commit(), Err(kv::Error::Changed));
    assert_eq!(client.get("v2/txn/taken")?.map(|entry| entry.revision()), Some(revision));
    assert_eq!(client.get("v2/txn/old")?, None);
    Ok(())
}

fn watches(client: &Client) -> Outcome {
    client.set("v2/watched", "1")?;
    let mut watch: kv::Watch = client.watch("v2/watched")?;
    let text = |event: Option<Event>| match event {
        Some(Event::Set(entry)) => format!("{}={}", entry.key(), entry.text().unwrap_or_default()),
        Some(Event::Deleted(key)) => format!("{key} deleted"),
        Some(Event::Complete) => "complete".to_owned(),
        Some(Event::Restarted) => "restarted".to_owned(),
        other => format!("{other:?}"),
    };
    assert_eq!(text(watch.next_within(TIMEOUT)?), "v2/watched=1");
    assert_eq!(text(watch.next_within(TIMEOUT)?), "complete");
    client.set("v2/watched", "2")?;
    client.delete("v2/watched")?;
    assert_eq!(text(watch.next().transpose()?), "v2/watched=2");
    assert_eq!(text(watch.next().transpose()?), "v2/watched deleted");
    assert_eq!(watch.trouble(), None);
    watch.canceller().cancel();
    assert!(watch.next().is_none() && watch.is_cancelled());
    Ok(())
}

fn locks(client: &Client) -> Outcome {
    let mut first: Lock = client.lock("v2/lock")?;
    assert!(first.is_held(Duration::ZERO));
    assert!(first.lives_until().is_some_and(|until: Instant| until > Instant::now()));
    assert!(client.try_lock("v2/lock", Duration::ZERO)?.is_none());
    let token: Revision = first.token();
    first.release()?;
    let second = client.try_lock("v2/lock", TIMEOUT)?.ok_or("the lock is free")?;
    assert!(second.token() > token);
    second.release_within(TIMEOUT)?;

    let mut elected: Lock = client.elect("v2/leader", "me")?;
    let mut registered: Lock = client.register("v2/services/1", "10.0.0.5:80")?;
    assert!(elected.is_held(Duration::ZERO) && registered.is_held(Duration::ZERO));
    assert_eq!(client.get("v2/leader")?.ok_or("no leader")?.text(), Some("me"));
    assert_eq!(client.get("v2/services/1")?.ok_or("no service")?.text(), Some("10.0.0.5:80"));
    let released: Result<(), ClientError> = elected.release().and(registered.release());
    released?;
    assert_eq!(client.get("v2/services/1")?, None);
    assert!(matches!(client.lock("v2/visits"), Err(kv::Error::Invalid(_))));
    Ok(())
}

fn plain_locks(options: &ClientOptions) -> Outcome {
    let key = path("v2/plain-lock");
    let lock = Lock::acquire_while(options.clone(), &key, bytes("first"), |_| true)?.ok_or("not acquired")?;
    let mut holder = None;
    let second = Lock::acquire_while(options.clone(), &key, bytes("second"), |blocked: &Blocked| {
        if let Blocked::Held(found) = blocked {
            holder = Some(found.path.clone());
        }
        holder.is_none()
    })?;
    assert!(second.is_none() && holder == Some(key));
    Ok(lock.release()?)
}

fn prefixes(nodes: &str, root: &Client) -> Outcome {
    let ended = Arc::new(AtomicU64::new(0));
    let counter = Arc::clone(&ended);
    let hook = Hook::new(move |step| {
        if let Traced::Ended { .. } = step {
            counter.fetch_add(1, Ordering::SeqCst);
        }
    });
    let client = Client::open(Options::new(nodes)?.timeout(TIMEOUT).in_order().prefix("v2/team")?.hook(hook))?;
    client.set("shards", "12")?;
    assert_eq!(client.get("shards")?.ok_or("no such key")?.key(), "shards");
    assert_eq!(root.get("v2/team/shards")?.ok_or("no such key")?.text(), Some("12"));
    assert!(ended.load(Ordering::SeqCst) >= 1);
    assert!(Options::new("no port").is_err());
    Ok(())
}

async fn async_calls(options: &ClientOptions) -> Outcome {
    let client = AsyncClient::start(options.clone())?;
    let key = path("v2/async/key");
    let added: Reply<Written> = client.add(&key, bytes("1"));
    let added = added.await?;
    assert!(matches!(client.add(&key, bytes("1")).await, Err(ClientError::Rejected(_))));
    assert!(client.set(&key, bytes("2")).await?.revision > added.revision);
    let found = client.get(&key, ReadLevel::Linearizable).await?.answer.ok_or("no such key")?;
    assert_eq!(found.value, Some(bytes("2")));
    assert!(matches!(client.compare_and_set(&key, Expected::Version(0), bytes("3")).await?, Compared::Differs(_)));
    assert!(matches!(client.compare_and_delete(&key, Expected::Version(1)).await?, Compared::Done(_)));

    let parent = path("v2/async");
    client.create(&key, bytes("4"), Lasts::Millis(600_000)).await?;
    let (numbered, _) = client.create_next(&parent, "n-", bytes("5"), Lasts::Always).await?;
    let step = Step::Set { path: numbered.clone(), value: bytes("6"), parents: Parents::Make };
    let (_, done) = client.transact(Txn { then: vec![step], ..Txn::default() }).await?;
    assert!(done.steps.is_ok());
    let listing = Listing { path: parent.clone(), recursive: false, after: None, limit: 10, values: true };
    let page = client.list(&listing, ReadLevel::Linearizable).await?.answer.ok_or("no parent")?;
    assert_eq!(page.nodes.iter().map(|found| &found.path).collect::<Vec<_>>(), [&key, &numbered]);
    client.delete(&parent, true).await?;

    let status: Status = client.status().await?;
    assert!(matches!(status.role, RoleStatus::Leading { .. }));
    let blocking: Shared = client.blocking().clone();
    let session: Option<SessionState> = blocking.session();
    assert!(session.is_none());
    let _: Vec<String> = blocking.new_members();
    let _ = AsyncClient::from(blocking);
    Ok(())
}

async fn async_watches(options: &ClientOptions) -> Outcome {
    let client = AsyncClient::start(options.clone())?;
    let key = path("v2/async-watched");
    let watch = Watch { path: key.clone(), reach: Reach::Subtree, values: true };
    let mut watching = AsyncWatching::start(options.clone(), watch.clone())?;
    while watching.position().is_none() {
        watching.next().await.ok_or("the watch has ended")??;
    }
    let saved = watching.position().ok_or("no position")?.to_string();
    let position: Result<Position, PositionError> = saved.parse();
    let written = client.set(&key, bytes("1")).await?;
    let resumed = AsyncWatching::new(Watching::resume(options.clone(), watch, position?)?)?;
    for mut watching in [watching, resumed] {
        loop {
            if let Heard::Changes(changes) = watching.next().await.ok_or("the watch has ended")?? {
                assert_eq!(changes.revision, written.revision);
                break;
            }
        }
    }
    Ok(())
}
