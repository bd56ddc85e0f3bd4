//! Tests of the client's simple interface, `zabkeeper_client::kv`.

use crate::cli_support::{TEST_TIMEOUT, wait_until};
use crate::ensemble_support::{Ensemble, key, timed};
use crate::machine::run_admin_ok;
use std::sync::mpsc;
use std::thread;
use std::time::Duration;
use zabkeeper_client::kv::{Client, Entry, Error, Event, Options, Watch};
use zabkeeper_client::{Hook, Operations, TraceEvent};
use zabkeeper_core::api::Owner;
use zabkeeper_core::types::ReadLevel;

fn connect(ensemble: &Ensemble) -> Client {
    let nodes: Vec<_> = (0..3).map(|node| ensemble.endpoint(node)).collect();
    Client::connect(&nodes.join(",")).unwrap()
}

fn collect_keys(entries: impl Iterator<Item = Result<Entry, Error>>) -> Vec<String> {
    entries.map(|entry| entry.unwrap().key().to_owned()).collect()
}

#[test]
fn each_refused_request_is_an_error_and_changes_nothing() {
    let ensemble = Ensemble::start("");
    let client = connect(&ensemble);
    assert_eq!(client.get("a"), Ok(None));
    client.create("a", "1").unwrap();
    assert_eq!(client.create("/a", "2"), Err(Error::Exists));
    assert_eq!(client.delete("b"), Err(Error::NotFound));

    let read = client.get("a").unwrap().unwrap();
    assert_eq!((read.key(), read.name(), read.text()), ("a", "a", Some("1")));
    let revision = client.replace(&read, b"3").unwrap();
    assert_eq!(client.replace(&read, "4"), Err(Error::Changed));
    assert_eq!(client.delete_unchanged(&read), Err(Error::Changed));
    let read = client.get("a").unwrap().unwrap();
    assert_eq!((read.value(), read.revision()), (&b"3"[..], revision));

    let new_txn = || client.transaction().set("a/b", "5");
    assert_eq!(new_txn().if_unchanged(&read).if_absent("a").commit(), Err(Error::Changed));
    assert_eq!(new_txn().create("a", "6").commit(), Err(Error::Exists));
    assert!(matches!(new_txn().delete("a//b").set("c", "").commit(), Err(Error::Invalid(_))));
    // `Ensemble::start` has created the key "started".
    assert_eq!(collect_keys(client.list_all("").unwrap()), ["a", "started"]);
    new_txn().if_value("a", "3").if_exists("a").commit().unwrap();
    assert_eq!(client.delete("a"), Err(Error::HasChildren));
    client.delete_all("a").unwrap();
    assert_eq!(collect_keys(client.list("a").unwrap()), [""; 0]);

    assert!(matches!(client.set("a", vec![0; 2 << 20]), Err(Error::Invalid(_))));
    let unreachable = Options::new("127.0.0.77:1").unwrap().timeout(Duration::from_millis(100));
    let unreachable = Client::open(unreachable).unwrap();
    assert!(matches!(unreachable.set("a", ""), Err(Error::Unavailable(_))));
}

#[test]
fn concurrent_updates_and_numbered_keys_lose_nothing() {
    let ensemble = Ensemble::start("");
    let client = connect(&ensemble);
    let increment = |before: Option<&Entry>| {
        let count = before.and_then(|entry| entry.text()?.parse::<u32>().ok());
        (count.unwrap_or(0) + 1).to_string()
    };
    thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                for _ in 0..10 {
                    client.update("count", increment).unwrap();
                    client.create_numbered("queue/job-", "").unwrap();
                }
            });
        }
    });
    assert_eq!(client.get("count").unwrap().unwrap().text(), Some("40"));
    let jobs = collect_keys(client.list("queue").unwrap());
    assert_eq!((jobs.len(), &*jobs[39]), (40, "queue/job-0000000039"));
}

fn next_event(watch: &mut Watch) -> Event {
    watch.next_within(Duration::from_secs(20)).unwrap().expect("an event")
}

#[test]
fn a_watch_begins_with_the_current_values() {
    let ensemble = Ensemble::start("");
    let client = connect(&ensemble);
    for value in ["old", "new"] {
        client.set("app/color", value).unwrap();
    }
    let mut watch = client.watch("app").unwrap();
    for key in ["app", "app/color"] {
        let Event::Set(entry) = next_event(&mut watch) else { panic!("{key} was not reported") };
        assert_eq!(Some(entry), client.get(key).unwrap());
    }
    assert_eq!(next_event(&mut watch), Event::Complete);
    let revision = client.set("app/color", "blue").unwrap();
    let Event::Set(entry) = next_event(&mut watch) else { panic!("the change was not reported") };
    assert_eq!((entry.text(), entry.revision()), (Some("blue"), revision));
    client.delete("app/color").unwrap();
    assert_eq!(next_event(&mut watch), Event::Deleted("app/color".to_owned()));
    watch.canceller().cancel();
    assert_eq!(watch.next(), None);
}

#[test]
fn a_lock_belongs_to_one_client_at_a_time() {
    let ensemble = Ensemble::start("");
    let client = connect(&ensemble);
    let mut first = client.elect("leader", "n1").unwrap();
    assert!(first.is_held(Duration::ZERO));
    assert!(client.try_lock("leader", Duration::from_millis(200)).unwrap().is_none());
    assert_eq!(client.get("leader").unwrap().unwrap().text(), Some("n1"));
    assert!(matches!(client.lock("started"), Err(Error::Invalid(_))), "it belongs to no session");
    thread::scope(|scope| {
        let second = scope.spawn(|| client.lock("leader").unwrap());
        let token = first.token();
        first.release().unwrap();
        assert!(second.join().unwrap().token() > token);
    });
}

#[test]
fn dropping_a_guard_deletes_its_key_and_blocks_only_briefly() {
    let mut ensemble = Ensemble::start("");
    let client = connect(&ensemble).with_timeout(TEST_TIMEOUT);
    let guards = || {
        let lock = client.lock("guards/lock");
        let election = client.elect("guards/leader", "a");
        [lock, election, client.register("guards/service", "a")].map(Result::unwrap)
    };
    drop(guards());
    assert_eq!(collect_keys(client.list("guards").unwrap()), [""; 0]);

    let guards = guards();
    for node in 0..3 {
        ensemble.kill(node);
    }
    thread::scope(|scope| {
        for guard in guards {
            scope.spawn(move || assert!(timed(|| drop(guard)).1 < TEST_TIMEOUT / 2));
        }
    });
}

#[test]
fn a_lost_registration_is_created_again() {
    let ensemble = Ensemble::start("");
    let client = connect(&ensemble);
    let mut registration = client.register("web", "here").unwrap();
    let entry = ensemble.client(&[0]).get(&key("web"), ReadLevel::Linearizable).unwrap().answer;
    let Owner::Session(session) = entry.unwrap().stat.owner else { panic!("a permanent key") };
    let kill_session = || {
        run_admin_ok(&ensemble.endpoint(0), &["session", "kill", &session.get().to_string()]);
    };
    let delete_key = || assert!(client.delete("web").is_ok());
    for lose_key in [&kill_session as &dyn Fn(), &delete_key] {
        let token = registration.token();
        lose_key();
        wait_until("the key is created again", || registration.token() > token);
        assert_eq!(client.get("web").unwrap().unwrap().text(), Some("here"));
        assert!(registration.is_held(Duration::ZERO));
    }
    registration.release().unwrap();
    assert_eq!(client.get("web"), Ok(None));
}

#[test]
fn registration_can_be_replaced_after_its_loss_is_reported() {
    let ensemble = Ensemble::start("");
    let client = connect(&ensemble);
    let mut first = client.register("web", "first").unwrap();
    client.transaction().delete("web").set("web", "ordinary").commit().unwrap();
    assert!(!first.is_held(TEST_TIMEOUT));
    client.delete("web").unwrap();
    wait_until("the key is created again", || first.is_held(Duration::ZERO));
    let _second = client.register("web", "second").unwrap();
    drop(first);
    assert_eq!(client.get("web").unwrap().unwrap().text(), Some("second"));
}

#[test]
fn a_lock_fails_at_the_time_limit_if_no_node_runs() {
    let client = Client::connect("127.0.0.77:1").unwrap().with_timeout(Duration::from_millis(100));
    for result in [client.lock("a"), client.elect("a", ""), client.register("a", "")] {
        let Err(Error::Unavailable(reason)) = result else { panic!("{result:?}") };
        assert!(reason.contains("127.0.0.77:1") && !reason.contains("--endpoints"), "{reason}");
    }
}

#[test]
fn elect_keeps_waiting_through_an_outage_beyond_its_timeout() {
    let mut ensemble = Ensemble::start("");
    let holder = connect(&ensemble).with_timeout(TEST_TIMEOUT).lock("leader").unwrap();
    let (sender, outcomes) = mpsc::channel();
    let hook = Hook::from_fn(move |event| {
        if let TraceEvent::Ended { result, .. } = event {
            let _ = sender.send(result.is_ok());
        }
    });
    let options = Options::new(&ensemble.endpoint(0)).unwrap().hook(hook);
    let client = Client::open(options.timeout(Duration::from_secs(2))).unwrap();
    let standby = thread::spawn(move || client.elect("leader", "standby"));
    assert_eq!(outcomes.recv(), Ok(true), "the standby has seen the holder");
    ensemble.kill(0);
    assert!(outcomes.iter().any(|is_ok| !is_ok));
    ensemble.spawn(0);
    holder.release().unwrap();
    assert!(standby.join().unwrap().is_ok());
}
