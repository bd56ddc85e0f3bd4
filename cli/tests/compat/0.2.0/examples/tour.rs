//! All examples of `docs/client.md` in one program.
//!
//! ```text
//! zabkeeper dev &
//! cargo run -p zabkeeper-client --example tour
//! ```

use std::collections::BTreeMap;
use std::error::Error;
use std::time::Duration;
use zabkeeper_client::kv::{self, Client, Event, Options};
use zabkeeper_client::store::{Command, Op, Path};
use zabkeeper_client::words::ReadLevel;
use zabkeeper_client::{
    AsyncClient, ClientOptions, Hook, SessionOptions, Shared, Traced, endpoint_list,
};

type Outcome = Result<(), Box<dyn Error>>;

fn main() -> Outcome {
    let known = std::env::var("ZABKEEPER_ENDPOINTS");
    run(known.as_deref().unwrap_or("127.0.0.1:4213,127.0.0.1:4223,127.0.0.1:4233"))
}

/// Runs the complete tour on the nodes with these endpoints.
pub(crate) fn run(nodes: &str) -> Outcome {
    let client = Client::connect(nodes)?;
    values(&client)?;
    transaction(&client)?;
    lock(&client)?;
    watch(&client)?;
    deadline(&client)?;
    options(nodes)?;
    pipeline(&client)?;
    session(nodes)?;
    asynchronous(nodes)
}

fn values(client: &Client) -> Outcome {
    client.set("app/color", "red")?;
    let color = client.get("app/color")?.ok_or("there is no such key")?;
    assert_eq!(color.text(), Some("red"));

    for entry in client.list("app")? {
        println!("{}", entry?.key());
    }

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

fn transaction(client: &Client) -> Outcome {
    client.set("jobs/new/17", "resize image")?;

    let taken = client
        .transaction()
        .if_exists("jobs/new/17")
        .delete("jobs/new/17")
        .set("jobs/taken/17", "worker 3")
        .commit();
    match taken {
        Ok(revision) => println!("the job is ours since revision {revision}"),
        Err(kv::Error::Changed) => println!("somebody else has taken it"),
        Err(error) => return Err(error.into()),
    }
    Ok(())
}

fn lock(client: &Client) -> Outcome {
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

fn watch(client: &Client) -> Outcome {
    client.set("app/color", "green")?;

    let mut copy = BTreeMap::new();
    for event in client.watch("app")? {
        match event? {
            Event::Set(entry) => drop(copy.insert(entry.key().to_owned(), entry)),
            Event::Deleted(key) => drop(copy.remove(&key)),
            Event::Restarted => copy.clear(),
            // The tour stops watching here. A real program can keep watching.
            Event::Complete => break,
            _ => {}
        }
    }

    assert_eq!(copy.get("app/color").and_then(|entry| entry.text()), Some("green"));
    Ok(())
}

fn deadline(client: &Client) -> Outcome {
    let hasty = client.with_timeout(Duration::from_millis(500));
    match hasty.set("app/color", "black") {
        Ok(revision) => println!("done, at revision {revision}"),
        Err(kv::Error::Unknown) => println!("done, or not, or later: read the key"),
        Err(error) => println!("certainly not done: {error}"),
    }
    Ok(())
}

fn options(nodes: &str) -> Outcome {
    let hook = Hook::new(|step| match step {
        Traced::Ended { took, outcome: Err(error), .. } => eprintln!("{error}, after {took:?}"),
        Traced::Trouble { endpoint, why } => eprintln!("{endpoint}: {why}"),
        _ => {}
    });
    let options = Options::new(nodes)?.prefix("teams/search")?.hook(hook);
    let search = Client::open(options)?;
    search.set("shards", "12")?; // sets teams/search/shards

    println!("{} requests", search.shared().counters().begun.get());
    Ok(())
}

fn pipeline(client: &Client) -> Outcome {
    let set = |number: u32| {
        let path = Path::parse(&format!("numbers/{number}"))?;
        let value = number.to_string().into_bytes().into();
        Ok::<_, Box<dyn Error>>(client.shared().begin(Op::Write(Command::Set { path, value })))
    };
    let asked = (0..100).map(set).collect::<Result<Vec<_>, _>>()?;
    for asked in asked {
        asked.wait()?;
    }
    Ok(())
}

/// The example of `docs/sessions.md`.
fn session(nodes: &str) -> Outcome {
    let mut options = ClientOptions::new(endpoint_list(nodes)?);
    options.session = Some(SessionOptions::new(Duration::from_secs(10)));
    let mut worker = Shared::start(options)?;

    worker.end_session()?;
    Ok(())
}

fn asynchronous(nodes: &str) -> Outcome {
    let runtime = tokio::runtime::Builder::new_current_thread().build()?;
    runtime.block_on(paint(nodes))
}

async fn paint(nodes: &str) -> Outcome {
    let client = AsyncClient::start(ClientOptions::new(endpoint_list(nodes)?))?;
    let color = Path::parse("app/color")?;
    client.set(&color, b"black".to_vec().into()).await?;
    let read = client.get(&color, ReadLevel::Linearizable).await?;

    assert!(read.answer.is_some());
    Ok(())
}
