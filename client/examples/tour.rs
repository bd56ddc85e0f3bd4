//! The examples of `docs/client.md`, and a few more, in one program.
//!
//! ```text
//! zabkeeper dev &
//! cargo run -p zabkeeper-client --example tour
//! ```

use std::collections::BTreeMap;
use std::error::Error;
use std::time::Duration;
use zabkeeper_client::kv::{self, Client, Event, Options};

use zabkeeper_client::api::{Command, Op, Path};
use zabkeeper_client::types::ReadLevel;
use zabkeeper_client::{AsyncClient, Hook, SessionOptions, SharedClient, TraceEvent};

type ExampleResult = Result<(), Box<dyn Error>>;

fn main() -> ExampleResult {
    let configured = std::env::var("ZABKEEPER_ENDPOINTS");
    run(configured.as_deref().unwrap_or("127.0.0.1:4213,127.0.0.1:4223,127.0.0.1:4233"))
}

/// Runs the complete tour on the nodes with these endpoints.
pub(crate) fn run(nodes: &str) -> ExampleResult {
    let client = Client::connect(nodes)?;
    show_values(&client)?;
    show_transaction(&client)?;
    show_lock(&client)?;
    show_session_timeout(nodes)?;
    show_watch(&client)?;
    show_deadline(&client)?;
    show_options(nodes)?;
    show_pipeline(&client)?;
    show_session(nodes)?;
    show_async_client(nodes)
}

fn show_values(client: &Client) -> ExampleResult {
    client.set("app/color", "red")?;
    let color = client.get("app/color")?.ok_or("there is no such key")?;
    assert_eq!(color.text(), Some("red"));

    for entry in client.list("app")? {
        println!("{}", entry?.key());
    }

    client.set_with_ttl("app/banner", "back soon", Duration::from_secs(60))?;
    client.delete("app/banner")?;

    match client.replace(&color, "blue") {
        Ok(revision) => println!("changed at revision {revision}"),
        Err(kv::Error::Changed) => println!("somebody was faster"),
        Err(error) => return Err(error.into()),
    }

    client.update("visits", |before| {
        let visits = before.and_then(|entry| entry.text()?.parse::<u64>().ok());
        (visits.unwrap_or(0) + 1).to_string()
    })?;
    Ok(())
}

fn show_transaction(client: &Client) -> ExampleResult {
    client.set("jobs/new/17", "resize image")?;

    let claim_result = client
        .transaction()
        .if_exists("jobs/new/17")
        .delete("jobs/new/17")
        .set("jobs/taken/17", "worker 3")
        .commit();
    match claim_result {
        Ok(revision) => println!("the job is ours since revision {revision}"),
        Err(kv::Error::Changed) => println!("somebody else has taken it"),
        Err(error) => return Err(error.into()),
    }
    Ok(())
}

fn show_lock(client: &Client) -> ExampleResult {
    let mut lock = client.lock("locks/reindex")?;
    let mut parts = 0..10;
    while lock.is_held(Duration::ZERO)
        && let Some(part) = parts.next()
    {
        println!("reindexing part {part}, with token {}", lock.token());
    }
    lock.release()?;

    let registration = client.register("services/web/1", "10.0.0.5:80")?;

    registration.release()?;
    Ok(())
}

fn show_session_timeout(nodes: &str) -> ExampleResult {
    let options = Options::new(nodes)?.session_timeout(Duration::from_secs(5))?;
    let leadership = Client::open(options)?.elect("scheduler/leader", "host-a")?;

    leadership.release()?;
    Ok(())
}

fn show_watch(client: &Client) -> ExampleResult {
    client.set("app/color", "green")?;

    let mut mirror = BTreeMap::new();
    for event in client.watch("app")? {
        match event? {
            Event::Set(entry) => drop(mirror.insert(entry.key().to_owned(), entry)),
            Event::Deleted(key) => drop(mirror.remove(&key)),
            Event::Restarted => mirror.clear(),
            // The tour stops watching here. A real program can keep watching.
            Event::Complete => break,
            _ => {}
        }
    }

    assert_eq!(mirror.get("app/color").and_then(|entry| entry.text()), Some("green"));
    Ok(())
}

fn show_deadline(client: &Client) -> ExampleResult {
    let short_timeout_client = client.with_timeout(Duration::from_millis(500));
    match short_timeout_client.set("app/color", "black") {
        Ok(revision) => println!("done, at revision {revision}"),
        Err(kv::Error::Unknown) => println!("done, or not, or later: read the key"),
        Err(error) => println!("certainly not done: {error}"),
    }
    Ok(())
}

fn show_options(nodes: &str) -> ExampleResult {
    let hook = Hook::from_fn(|event| match event {
        TraceEvent::Ended { elapsed, result: Err(error), .. } => {
            eprintln!("{error}, after {elapsed:?}");
        }
        TraceEvent::ConnectionFailed { endpoint, reason } => eprintln!("{endpoint}: {reason}"),
        _ => {}
    });
    let options = Options::new(nodes)?.prefix("teams/search")?.hook(hook);
    let search = Client::open(options)?;
    search.set("shards", "12")?; // sets teams/search/shards

    println!("{} requests", search.shared().counters().begun.get());
    Ok(())
}

fn show_pipeline(client: &Client) -> ExampleResult {
    let set = |number: u32| {
        let path = Path::parse(&format!("numbers/{number}"))?;
        let value = number.to_string().into_bytes().into();
        Ok::<_, Box<dyn Error>>(client.shared().send(Op::Write(Command::Set { path, value })))
    };
    let replies = (0..100).map(set).collect::<Result<Vec<_>, _>>()?;
    for reply in replies {
        reply.wait()?;
    }
    Ok(())
}

/// The example of `docs/data-model.md`.
fn show_session(nodes: &str) -> ExampleResult {
    let session = SessionOptions::new(Duration::from_secs(10));
    let mut worker = SharedClient::open(Options::new(nodes)?.session(session))?;

    worker.end_session()?;
    Ok(())
}

fn show_async_client(nodes: &str) -> ExampleResult {
    let runtime = tokio::runtime::Builder::new_current_thread().build()?;
    runtime.block_on(deploy_async(nodes))?;
    runtime.block_on(set_color_async(nodes))
}

async fn deploy_async(nodes: &str) -> ExampleResult {
    let client = kv::AsyncClient::connect(nodes)?;
    let lock = client.lock("locks/deploy").await?;
    client.set("app/version", "2").await?;
    lock.release().await?;

    let mut watch = client.watch("app")?;
    while let Some(event) = watch.next().await {
        match event? {
            Event::Complete => break,
            event => println!("{event:?}"),
        }
    }
    Ok(())
}

async fn set_color_async(nodes: &str) -> ExampleResult {
    let client = AsyncClient::open(Options::new(nodes)?)?;
    let color = Path::parse("app/color")?;
    client.set(&color, b"black".to_vec().into()).await?;
    let read = client.get(&color, ReadLevel::Linearizable).await?;

    assert!(read.answer.is_some());
    Ok(())
}
