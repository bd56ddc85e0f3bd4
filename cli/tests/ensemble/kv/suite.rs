//! The tests that run against each client. The parent module chooses `Client`, and how `wait` gets
//! the result of a call.

use super::{Client, Wait, Watch};
use crate::cli_support::{TEST_TIMEOUT, wait_until};
use crate::kv::{TestNode, closed_port, node_options, session_of};
use crate::operator::run_admin_ok;
use crate::support::{TestEnsemble, key, timed};
use std::assert_matches;
use std::sync::mpsc;
use std::time::Duration;
use std::{iter, thread};
use zabkeeper_client::kv::{Entry, Error, Event, Options};
use zabkeeper_client::{Hook, Operations, TraceEvent};
use zabkeeper_core::types::ReadLevel;
use zabkeeper_tree::api::Owner;

fn start_node() -> (TestNode, Client) {
    let node = TestNode::start();
    let client = Client::open(node_options(&node)).unwrap();
    (node, client)
}

fn connect(ensemble: &TestEnsemble, nodes: &[usize]) -> Client {
    Client::connect(&ensemble.endpoints_of(nodes)).unwrap().with_timeout(TEST_TIMEOUT)
}

fn list_keys(client: &Client, key: &str) -> Vec<String> {
    let mut entries = client.list(key).unwrap();
    iter::from_fn(|| entries.next().wait()).map(|it| it.unwrap().key().to_owned()).collect()
}

#[test]
fn each_refused_request_is_an_error_and_changes_nothing() {
    let (_node, client) = start_node();
    assert_eq!(client.get("a").wait(), Ok(None));
    client.create("a", "1").wait().unwrap();
    assert_eq!(client.create("/a", "2").wait(), Err(Error::Exists));
    assert_eq!(client.delete("b").wait(), Err(Error::NotFound));

    let read = client.get("a").wait().unwrap().unwrap();
    assert_eq!((read.key(), read.name(), read.text()), ("a", "a", Some("1")));
    let revision = client.replace(&read, b"3").wait().unwrap();
    assert_eq!(client.replace(&read, "4").wait(), Err(Error::Changed));
    assert_eq!(client.delete_unchanged(&read).wait(), Err(Error::Changed));
    let read = client.get("a").wait().unwrap().unwrap();
    assert_eq!((read.value(), read.revision()), (&b"3"[..], revision));

    let new_txn = || client.transaction().set("a/b", "5");
    assert_eq!(new_txn().if_unchanged(&read).if_absent("a").commit().wait(), Err(Error::Changed));
    assert_eq!(new_txn().create("a", "6").commit().wait(), Err(Error::Exists));
    assert_matches!(new_txn().delete("a//b").set("c", "").commit().wait(), Err(Error::Invalid(_)));
    assert_eq!(client.get("a/b").wait(), Ok(None));
    new_txn().if_value("a", "3").if_exists("a").commit().wait().unwrap();
    let mut entries = client.list_all("").unwrap();
    for key in ["a", "a/b"] {
        assert_eq!(entries.next().wait().unwrap().ok(), client.get_local(key).wait().unwrap());
    }
    assert_eq!(entries.next().wait(), None);
    assert_eq!(client.delete("a").wait(), Err(Error::HasChildren));
    client.delete_all("a").wait().unwrap();
    assert_eq!(list_keys(&client, "a"), [""; 0]);

    assert_matches!(client.set("a", vec![0; 2 << 20]).wait(), Err(Error::Invalid(_)));
    let (_socket, endpoint) = closed_port();
    let unreachable = Options::new(&endpoint).unwrap().timeout(Duration::from_millis(100));
    let unreachable = Client::open(unreachable).unwrap();
    assert_matches!(unreachable.set("a", "").wait(), Err(Error::Unavailable(_)));
}

#[test]
fn concurrent_updates_and_numbered_keys_at_different_nodes_lose_nothing() {
    let ensemble = TestEnsemble::start();
    let clients = [0, 1, 2].map(|node| connect(&ensemble, &[node]));
    let increment = |before: Option<&Entry>| {
        let count = before.and_then(|entry| entry.text()?.parse::<u32>().ok());
        (count.unwrap_or(0) + 1).to_string()
    };
    thread::scope(|scope| {
        // Two of the threads share a client.
        for client in clients.iter().cycle().take(4) {
            scope.spawn(move || {
                for _ in 0..10 {
                    client.update("count", increment).wait().unwrap();
                    client.create_numbered("queue/job-", "").wait().unwrap();
                }
            });
        }
    });
    for client in &clients {
        assert_eq!(client.get("count").wait().unwrap().unwrap().text(), Some("40"));
        let jobs = list_keys(client, "queue");
        assert_eq!((jobs.len(), &*jobs[39]), (40, "queue/job-0000000039"));
    }
}

fn next_event(watch: &mut Watch) -> Event {
    watch.next_within(TEST_TIMEOUT).wait().unwrap().expect("an event")
}

#[test]
fn a_watch_begins_with_the_current_values() {
    let (_node, client) = start_node();
    for value in ["old", "new"] {
        client.set("app/color", value).wait().unwrap();
    }
    let mut watch = client.watch("app").unwrap();
    for key in ["app", "app/color"] {
        let Event::Set(entry) = next_event(&mut watch) else { panic!("{key} was not reported") };
        assert_eq!(Some(entry), client.get(key).wait().unwrap());
    }
    assert_eq!(next_event(&mut watch), Event::Complete);
    let revision = client.set("app/color", "blue").wait().unwrap();
    let Event::Set(entry) = next_event(&mut watch) else { panic!("the change was not reported") };
    assert_eq!((entry.text(), entry.revision()), (Some("blue"), revision));
    client.delete("app/color").wait().unwrap();
    assert_eq!(next_event(&mut watch), Event::Deleted("app/color".to_owned()));
    assert_eq!(watch.next_within(Duration::from_millis(20)).wait(), Ok(None));
    watch.canceller().cancel();
    assert!(watch.is_cancelled());
    assert_eq!(watch.next().wait(), None);
}

#[test]
fn a_lock_belongs_to_one_client_at_a_time() {
    let (_node, client) = start_node();
    let mut first = client.elect("leader", "n1").wait().unwrap();
    assert!(first.is_held(Duration::ZERO).wait());
    assert!(client.try_lock("leader", Duration::from_millis(200)).wait().unwrap().is_none());
    assert_eq!(client.get("leader").wait().unwrap().unwrap().text(), Some("n1"));
    client.set("ordinary", "").wait().unwrap();
    assert_matches!(
        client.lock("ordinary").wait(),
        Err(Error::Invalid(_)),
        "it belongs to no session"
    );
    thread::scope(|scope| {
        let second = scope.spawn(|| client.lock("leader").wait().unwrap());
        let token = first.token();
        first.release().wait().unwrap();
        assert!(second.join().unwrap().token() > token);
    });
}

#[test]
fn a_lost_registration_is_created_again() {
    let (node, client) = start_node();
    let mut registration = client.register("web", "here").wait().unwrap();
    let session = session_of(client.shared(), "web").attachment.session;
    let kill_session = || {
        run_admin_ok(&node.endpoint, &["session", "kill", &session.get().to_string()]);
    };
    let delete_key = || assert!(client.delete("web").wait().is_ok());
    for lose_key in [&kill_session as &dyn Fn(), &delete_key] {
        let token = registration.token();
        lose_key();
        wait_until("the key is created again", || registration.token() > token);
        assert_eq!(client.get("web").wait().unwrap().unwrap().text(), Some("here"));
        assert!(registration.is_held(Duration::ZERO).wait());
    }
    registration.release().wait().unwrap();
    assert_eq!(client.get("web").wait(), Ok(None));
}

#[test]
fn registration_can_be_replaced_after_its_loss_is_reported() {
    let (_node, client) = start_node();
    let mut first = client.register("web", "first").wait().unwrap();
    client.transaction().delete("web").set("web", "ordinary").commit().wait().unwrap();
    assert!(!first.is_held(TEST_TIMEOUT).wait());
    client.delete("web").wait().unwrap();
    wait_until("the key is created again", || first.is_held(Duration::ZERO).wait());
    let _second = client.register("web", "second").wait().unwrap();
    drop(first);
    assert_eq!(client.get("web").wait().unwrap().unwrap().text(), Some("second"));
}

#[test]
fn a_lock_fails_at_the_time_limit_if_no_node_runs() {
    let (_socket, endpoint) = closed_port();
    let client = Client::connect(&endpoint).unwrap().with_timeout(Duration::from_millis(500));
    for result in
        [client.lock("a").wait(), client.elect("a", "").wait(), client.register("a", "").wait()]
    {
        let Err(Error::Unavailable(reason)) = result else { panic!("{result:?}") };
        assert!(reason.contains(&endpoint) && !reason.contains("--endpoints"), "{reason}");
    }
}

#[test]
fn a_lost_lock_is_reported_and_stays_lost() {
    let (_node, client) = start_node();
    let mut lock = client.lock("lock").wait().unwrap();
    let (is_held, elapsed) = timed(|| lock.is_held(Duration::from_millis(20)).wait());
    assert!(is_held && elapsed >= Duration::from_millis(20));
    assert!(lock.lease_expiry().is_some());
    client.delete("lock").wait().unwrap();
    assert!(!lock.is_held(Duration::MAX).wait());
    assert_eq!(lock.lease_expiry(), None);
    let _next = client.elect("lock", "next").wait().unwrap();
    assert!(!lock.is_held(Duration::ZERO).wait());
    lock.release_within(TEST_TIMEOUT).wait().unwrap();
    assert_eq!(client.get("lock").wait().unwrap().unwrap().text(), Some("next"));
}

#[test]
fn guards_use_the_session_timeout_of_the_options() {
    let (node, default_client) = start_node();
    let options = node_options(&node).session_timeout(Duration::from_secs(42)).unwrap();
    let client = Client::open(options).unwrap();
    let _guards = [
        default_client.lock("default").wait().unwrap(),
        client.lock("lock").wait().unwrap(),
        client.elect("leader", "").wait().unwrap(),
        client.register("service", "").wait().unwrap(),
    ];
    let timeouts = ["default", "lock", "leader", "service"]
        .map(|key| session_of(client.shared(), key).timeout);
    assert_eq!(timeouts, [10_000, 42_000, 42_000, 42_000]);
    assert_eq!(client.shared().session(), None);
}

#[test]
fn a_key_with_a_time_to_live_replaces_an_ordinary_one() {
    let (_node, client) = start_node();
    client.set("a", "ordinary").wait().unwrap();
    let revision = client.set_with_ttl("a", "", Duration::from_secs(600)).wait().unwrap();
    let read = Operations::get(&mut client.shared().clone(), &key("a"), ReadLevel::Linearizable);
    let stat = read.unwrap().answer.unwrap().stat;
    assert_eq!((stat.owner, stat.modified), (Owner::TimeToLive(600_000), revision));
}

#[test]
fn a_long_listing_is_read_in_pages() {
    let (_node, client) = start_node();
    let keys = ["tree/a", "tree/b", "tree/c"];
    for key in keys {
        client.set(key, vec![0; 600 << 10]).wait().unwrap();
    }
    let requests = || client.shared().counters().begun.get();
    let before = requests();
    assert_eq!(list_keys(&client, "tree"), keys);
    assert!(requests() > before + 1);
}

#[test]
fn a_watch_reports_an_error_and_then_tries_again() {
    let nodes = [start_node(), start_node()];
    for (_, client) in &nodes {
        client.set("formed", "").wait().unwrap();
    }
    let endpoints = nodes.iter().map(|(node, _)| node.endpoint.clone()).collect();
    let mut watch = Client::open(Options::from_endpoints(endpoints)).unwrap().watch("a").unwrap();
    for _ in 0..2 {
        let event = watch.next().wait();
        assert_matches!(&event, Some(Err(Error::Invalid(it))) if it.contains("ensembles"));
    }
}

#[test]
#[ignore = "needs time"]
fn a_watch_and_a_standby_outlast_an_outage_and_dropped_guards_do_not_wait_for_its_end() {
    let mut ensemble = TestEnsemble::start();
    let nodes: Vec<_> = (0..3).map(|node| ensemble.endpoint(node)).collect();
    let options = Options::from_endpoints(nodes).session_timeout(TEST_TIMEOUT).unwrap();
    let client = Client::open(options.clone().timeout(TEST_TIMEOUT)).unwrap();
    let holder = client.lock("leader").wait().unwrap();
    let guards =
        [client.lock("lock").wait().unwrap(), client.register("service", "").wait().unwrap()];
    let mut watch = client.watch("app").unwrap();
    assert_eq!(next_event(&mut watch), Event::Complete);

    let (sender, outcomes) = mpsc::channel();
    let hook = Hook::from_fn(move |event| {
        if let TraceEvent::Ended { result, .. } = event {
            let _ = sender.send(result.is_ok());
        }
    });
    let standby = Client::open(options.hook(hook).timeout(Duration::from_secs(2))).unwrap();
    let standby = thread::spawn(move || standby.elect("leader", "standby").wait());
    assert_eq!(outcomes.recv(), Ok(true), "the standby has seen the holder");
    ensemble.kill_all();
    thread::scope(|scope| {
        for guard in guards {
            scope.spawn(move || assert!(timed(|| drop(guard)).1 < TEST_TIMEOUT / 2));
        }
    });
    wait_until("the watch reports the outage", || {
        assert_eq!(watch.next_within(Duration::from_millis(10)).wait(), Ok(None));
        watch.failure().is_some()
    });
    assert!(outcomes.iter().any(|is_ok| !is_ok), "a request of the standby has timed out");

    ensemble.start_all();
    holder.release().wait().unwrap();
    assert!(standby.join().unwrap().is_ok());
    client.set("app", "back").wait().unwrap();
    // The watch may have to read the current values again.
    let mut events = iter::repeat_with(|| next_event(&mut watch));
    assert!(events.any(|it| matches!(it, Event::Set(entry) if entry.text() == Some("back"))));
    assert_eq!(watch.failure(), None);
}

#[test]
fn a_lock_a_registration_and_a_watch_survive_the_death_of_the_leader() {
    let mut ensemble = TestEnsemble::start();
    let leader = ensemble.leader();
    let followers = ensemble.others(leader);
    let endpoints = [leader, followers[0], followers[1]].map(|node| ensemble.endpoint(node));
    let options = Options::from_endpoints(endpoints.into()).in_order().timeout(TEST_TIMEOUT);
    let client = Client::open(options.session_timeout(TEST_TIMEOUT).unwrap()).unwrap();
    let mut lock = client.lock("lock").wait().unwrap();
    let mut registration = client.register("service", "").wait().unwrap();
    let tokens = (lock.token(), registration.token());
    let mut watch = client.watch("app").unwrap();
    assert_eq!(next_event(&mut watch), Event::Complete);
    client.set("app", "before").wait().unwrap();

    ensemble.kill(leader);
    ensemble.leader();
    let rival = connect(&ensemble, &followers);
    rival.set("app", "after").wait().unwrap();
    for value in ["before", "after"] {
        let event = next_event(&mut watch);
        assert_matches!(&event, Event::Set(entry) if entry.text() == Some(value));
    }
    assert!(rival.try_lock("lock", Duration::ZERO).wait().unwrap().is_none());
    assert!(lock.is_held(Duration::ZERO).wait() && registration.is_held(Duration::ZERO).wait());
    assert_eq!((lock.token(), registration.token()), tokens);

    // The guards also work at their new nodes.
    let session = session_of(rival.shared(), "service").attachment.session.get().to_string();
    run_admin_ok(&ensemble.endpoint(followers[1]), &["session", "kill", &session]);
    wait_until("the key is created again", || registration.token() > tokens.1);
    thread::scope(|scope| {
        let successor = scope.spawn(|| rival.lock("lock").wait().unwrap());
        lock.release().wait().unwrap();
        assert!(successor.join().unwrap().token() > tokens.0);
    });
    registration.release().wait().unwrap();
}
