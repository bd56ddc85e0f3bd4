//! All that `docs/client.md` shows, as one program.
//!
//! ```text
//! zabkeeper dev &
//! cargo run -p zabkeeper-runtime-mio --example tour
//! ```

use std::collections::BTreeMap;
use std::error::Error;
use std::time::Duration;
use zabkeeper_core::client::Heard;
use zabkeeper_core::store::{
    Check, Command, CommandError, Expected, Lasts, Op, Parents, Path, Reach, Step, Txn, Watch,
};
use zabkeeper_core::words::{ReadLevel, Revision};
use zabkeeper_runtime_mio::client::{
    Calls, ClientError, ClientOptions, Compared, Hook, Listing, SessionOptions, Shared, Traced,
    Watching, endpoint_list,
};

type Outcome = Result<(), Box<dyn Error>>;

fn main() -> Outcome {
    let known = std::env::var("ZABKEEPER_ENDPOINTS");
    run(known.as_deref().unwrap_or("127.0.0.1:4213,127.0.0.1:4223,127.0.0.1:4233"))
}

/// The whole tour, with the nodes that answer there.
pub(crate) fn run(nodes: &str) -> Outcome {
    let options = ClientOptions::new(endpoint_list(nodes)?);
    let mut client = Shared::start(options)?;

    values(&mut client)?;
    transaction(&mut client)?;
    lock(nodes)?;
    watch(nodes, &mut client)?;
    deadline(&client)?;
    pipeline(&client)?;
    prefix(nodes)?;
    counters(nodes)?;
    asynchronous(&client)
}

fn values(client: &mut Shared) -> Outcome {
    let color = Path::parse("app/color")?;
    client.set(&color, b"red".to_vec().into())?;

    let read = client.get(&color, ReadLevel::Linearizable)?;
    let found = read.answer.ok_or("there is no such key")?;
    assert_eq!(found.value.as_deref(), Some(&b"red"[..]));

    let below_app = Listing::below(Path::parse("app")?);
    for found in client.walk(below_app, ReadLevel::Linearizable) {
        println!("{}", found?.path);
    }

    let as_read = Expected::Version(found.stat.version);
    match client.compare_and_set(&color, as_read, b"blue".to_vec().into())? {
        Compared::Done(written) => println!("changed at revision {}", written.revision),
        Compared::Differs(now) => println!("somebody was faster: {:?}", now.answer),
    }
    Ok(())
}

fn transaction(client: &mut Shared) -> Outcome {
    let (new, taken) = (Path::parse("jobs/new/17")?, Path::parse("jobs/taken/17")?);
    client.set(&new, b"resize image".to_vec().into())?;

    let txn = Txn {
        checks: vec![Check { path: new.clone(), expected: Expected::Present }],
        then: vec![
            Step::Delete { path: new, recursive: false },
            Step::Set { path: taken, value: b"worker 3".to_vec().into(), parents: Parents::Make },
        ],
        otherwise: vec![],
    };
    let (revision, done) = client.transact(txn)?;
    match (done.held, done.steps) {
        (true, Ok(_)) => println!("the job is ours since revision {revision}"),
        (false, _) => println!("somebody else has taken it"),
        (true, Err(failed)) => println!("nothing was done: {}", failed.why),
    }
    Ok(())
}

fn lock(nodes: &str) -> Outcome {
    let mut options = ClientOptions::new(endpoint_list(nodes)?);
    options.session = Some(SessionOptions::new(Duration::from_secs(10)));
    let mut worker = Shared::start(options)?;

    let lock = Path::parse("locks/reindex")?;
    match worker.create(&lock, b"worker 3".to_vec().into(), Lasts::Session) {
        Ok(_) => println!("the lock is ours until {:?} at least", worker.lives_until()),
        Err(ClientError::Rejected(CommandError::Exists)) => println!("somebody else has it"),
        Err(error) => return Err(error.into()),
    }

    worker.end_session()?;
    Ok(())
}

fn watch(nodes: &str, client: &mut Shared) -> Outcome {
    let color = Path::parse("app/color")?;
    client.set(&color, b"green".to_vec().into())?;

    let options = ClientOptions::new(endpoint_list(nodes)?);
    let app = Watch { path: Path::parse("app")?, reach: Reach::Subtree, values: true };
    let mut copy = BTreeMap::new();
    for heard in Watching::new(options, app, Some(Revision::ZERO))? {
        match heard? {
            Heard::Changes(told) => {
                for effect in told.effects.iter() {
                    match effect.after {
                        Some(_) => copy.insert(effect.path(), effect.value.clone()),
                        None => copy.remove(&effect.path()),
                    };
                }
            }
            Heard::Lost(_) => copy.clear(),
            Heard::State(nodes) => copy.extend(nodes.into_iter().map(|it| (it.path, it.value))),
            Heard::Whole | Heard::Upto(_) => {}
        }
        // The tour goes on here. A real program need not stop.
        if copy.get(&color) == Some(&Some(b"green".to_vec().into())) {
            break;
        }
    }
    Ok(())
}

fn deadline(client: &Shared) -> Outcome {
    let color = Path::parse("app/color")?;

    let mut hasty = client.clone();
    hasty.set_timeout(Duration::from_millis(500));
    match hasty.set(&color, b"black".to_vec().into()) {
        Ok(written) => println!("done, at revision {}", written.revision),
        Err(ClientError::Unknown) => println!("done, or not, or later: read the key"),
        Err(error) => println!("certainly not done: {error}"),
    }
    Ok(())
}

fn pipeline(client: &Shared) -> Outcome {
    let set = |number: u32| {
        let path = Path::parse(&format!("numbers/{number}"))?;
        let value = number.to_string().into_bytes().into();
        Ok::<_, Box<dyn Error>>(client.begin(Op::Write(Command::Set { path, value })))
    };
    let asked = (0..100).map(set).collect::<Result<Vec<_>, _>>()?;
    for asked in asked {
        asked.wait()?;
    }
    Ok(())
}

fn prefix(nodes: &str) -> Outcome {
    let mut options = ClientOptions::new(endpoint_list(nodes)?);
    options.prefix = Path::parse("teams/search")?;
    let mut search = Shared::start(options)?;
    search.set(&Path::parse("shards")?, b"12".to_vec().into())?; // sets /teams/search/shards
    Ok(())
}

fn counters(nodes: &str) -> Outcome {
    let mut options = ClientOptions::new(endpoint_list(nodes)?);
    options.hook = Some(Hook::new(|step| match step {
        Traced::Ended { took, outcome: Err(error), .. } => eprintln!("{error}, after {took:?}"),
        Traced::Trouble { endpoint, why } => eprintln!("{endpoint}: {why}"),
        _ => {}
    }));
    let mut client = Shared::start(options)?;
    let counters = client.counters();

    client.set(&Path::parse("app/color")?, b"white".to_vec().into())?;
    println!("{} requests, {} retries", counters.begun.get(), counters.retries.get());
    Ok(())
}

fn asynchronous(client: &Shared) -> Outcome {
    let runtime = tokio::runtime::Builder::new_current_thread().build()?;
    runtime.block_on(read_color(client))
}

async fn read_color(client: &Shared) -> Outcome {
    let color = Path::parse("app/color")?;

    let mut asks = client.clone();
    let ask = move || asks.get(&color, ReadLevel::Linearizable);
    let read = tokio::task::spawn_blocking(ask).await??;

    println!("the color at revision {}: {:?}", read.revision, read.answer);
    Ok(())
}
