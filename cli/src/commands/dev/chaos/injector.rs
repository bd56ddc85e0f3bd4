//! Starts and ends faults.
//!
//! A caller may be cancelled at any `await`, so a fault never depends on its caller to end.

use super::ensemble::{ChaosEvent, Ensemble};
use super::error::ControlError;
use super::fault::{Fault, FiredFault, MAX_DURATION_MILLIS, Rule, choose_seed, session_text};
use super::net::run_until;
use super::rules::{MAX_PENDING_RULES, Rules};
use super::sessions::Sessions;
use hyper::StatusCode;
use jiff::Timestamp;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};
use std::cell::{Cell, RefCell};
use std::ops::RangeInclusive;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, Notify, OwnedMutexGuard};
use tokio::task::{JoinHandle, spawn_local};
use tokio::time::sleep;
use zabkeeper_core::types::SessionId;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The time between random faults of sessions and nodes.
const HEALTHY_MILLIS: RangeInclusive<u64> = 10_000..=30_000;

pub(super) struct Injector {
    pub(super) rules: RefCell<Rules>,
    pub(super) sessions: RefCell<Sessions>,
    ensemble: Ensemble,
    /// Locked during a `pause` or `kill-leader`.
    node_fault: Arc<Mutex<()>>,
    random_task: Cell<Option<JoinHandle<()>>>,
    resets: Arc<Notify>,
}

impl Injector {
    pub(super) fn new(ensemble: Ensemble) -> Self {
        Self {
            rules: RefCell::default(),
            sessions: RefCell::default(),
            ensemble,
            node_fault: Arc::default(),
            random_task: Cell::default(),
            resets: Arc::default(),
        }
    }

    /// Returns the response to a POST, once the fault is pending or has begun.
    pub(super) async fn inject(self: &Rc<Self>, fault: Fault) -> Result<Value, ControlError> {
        let next_id = || self.rules.borrow_mut().next_id();
        let id = match fault {
            Fault::Request(rule) => self.add_rule(rule)?,
            Fault::Disconnect(session) => self.disconnect(next_id(), session)?,
            Fault::Expire(session) => self.expire(next_id(), session)?,
            Fault::KillLeader => self.kill_leader(next_id()).await?,
            Fault::Pause { millis } => self.pause(next_id(), millis).await?,
            Fault::Random { seed, rate } => {
                let seed = seed.unwrap_or_else(choose_seed);
                return Ok(json!({"id": self.start_random(seed, rate), "seed": seed}));
            }
        };
        Ok(json!({"id": id}))
    }

    /// Ends all faults, and waits until the ensemble has recovered.
    pub(super) async fn reset(&self) -> Result<(), ControlError> {
        self.replace_random_task(None);
        self.rules.take();
        self.sessions.borrow_mut().cancel_expiries();
        self.resets.notify_waiters();
        self.wait_for_nodes().await
    }

    /// Completes at the first reset after this call, even if it is polled only later.
    pub(super) fn next_reset(&self) -> impl Future<Output = ()> + use<> {
        Arc::clone(&self.resets).notified_owned()
    }

    pub(super) fn record(&self, mut fault: FiredFault) {
        fault.fired_at = Timestamp::now();
        self.rules.borrow_mut().record(fault.clone());
        self.ensemble.send(ChaosEvent::Fired(Box::new(fault)));
    }

    /// Runs forever. Only the ensemble knows when a session ends, because elections prolong it.
    pub(super) async fn remove_ended_sessions(self: Rc<Self>) {
        loop {
            sleep(POLL_INTERVAL).await;
            let detached = self.sessions.borrow().detached();
            if detached.is_empty() {
                continue;
            }
            let Some(alive) = self.ensemble.sessions().await else { continue };
            for &session in detached.difference(&alive) {
                self.sessions.borrow_mut().remove(session);
                self.rules.borrow_mut().remove_session(session);
            }
        }
    }

    fn add_rule(&self, rule: Rule) -> Result<u64, ControlError> {
        self.check_session(rule.session)?;
        self.rules.borrow_mut().add(rule).ok_or_else(|| {
            let message = format!("{MAX_PENDING_RULES} rules are pending; clear them with DELETE");
            ControlError::new(StatusCode::TOO_MANY_REQUESTS, message)
        })
    }

    fn disconnect(&self, id: u64, session: Option<SessionId>) -> Result<u64, ControlError> {
        self.check_session(session)?;
        self.record(FiredFault { session, ..FiredFault::new(id, "disconnect") });
        self.sessions.borrow().disconnect(session);
        Ok(id)
    }

    /// Killing the session instead would hand its locks over before their holder can notice.
    fn expire(&self, id: u64, session: Option<SessionId>) -> Result<u64, ControlError> {
        self.check_session(session)?;
        self.record(FiredFault { session, ..FiredFault::new(id, "expire") });
        self.sessions.borrow_mut().start_expiry(session);
        Ok(id)
    }

    async fn kill_leader(&self, id: u64) -> Result<u64, ControlError> {
        let _lock = self.lock_nodes()?;
        let leader = run_until(self.next_reset(), self.ensemble.wait_until_writable())
            .await
            .ok_or_else(|| conflict("a DELETE has cancelled this fault"))??
            .ok_or_else(|| conflict("none of the nodes that `dev` has started leads right now"))?;
        self.record(FiredFault {
            node: Some(leader.clone()),
            ..FiredFault::new(id, "kill-leader")
        });
        // An election closes all connections in ZooKeeper, but not in Zabkeeper.
        self.sessions.borrow().disconnect(None);
        self.ensemble.call(|done| ChaosEvent::Restart(leader, done)).await?;
        Ok(id)
    }

    async fn pause(self: &Rc<Self>, id: u64, millis: u64) -> Result<u64, ControlError> {
        let lock = self.lock_nodes()?;
        self.record(FiredFault { millis: Some(millis), ..FiredFault::new(id, "pause") });
        let (injector, reset) = (Rc::clone(self), self.next_reset());
        spawn_local(async move {
            run_until(reset, sleep(Duration::from_millis(millis))).await;
            injector.ensemble.send(ChaosEvent::Resume);
            drop(lock);
        });
        self.ensemble.call(ChaosEvent::Pause).await?;
        Ok(id)
    }

    fn check_session(&self, session: Option<SessionId>) -> Result<(), ControlError> {
        let Some(unknown) = session.filter(|it| !self.sessions.borrow().ids().contains(it)) else {
            return Ok(());
        };
        let id = session_text(unknown);
        let message =
            format!("no ZooKeeper client has the session {id}; see `zabkeeper session list`");
        Err(ControlError::new(StatusCode::NOT_FOUND, message))
    }

    fn lock_nodes(&self) -> Result<OwnedMutexGuard<()>, ControlError> {
        let lock = Arc::clone(&self.node_fault).try_lock_owned();
        lock.map_err(|_| conflict("a pause or kill-leader is active; wait, or end it with DELETE"))
    }

    async fn wait_for_nodes(&self) -> Result<(), ControlError> {
        drop(self.node_fault.lock().await);
        self.ensemble.wait_until_writable().await.map(drop)
    }

    pub(super) fn start_random(self: &Rc<Self>, seed: u64, rate: f64) -> u64 {
        let id = self.rules.borrow_mut().start_random(seed, rate);
        self.replace_random_task(Some(spawn_local(Rc::clone(self).run_random(id, seed))));
        id
    }

    fn replace_random_task(&self, task: Option<JoinHandle<()>>) {
        if let Some(previous) = self.random_task.replace(task) {
            previous.abort();
        }
    }

    async fn run_random(self: Rc<Self>, id: u64, seed: u64) {
        let mut rng = StdRng::seed_from_u64(seed);
        loop {
            sleep(Duration::from_millis(rng.random_range(HEALTHY_MILLIS))).await;
            // With its own generator, a fault cannot shift the later ones.
            self.inject_random(id, StdRng::from_rng(&mut rng)).await;
            while self.sessions.borrow().is_any_expiring() || self.wait_for_nodes().await.is_err() {
                sleep(POLL_INTERVAL).await;
            }
        }
    }

    /// Does nothing if there is no session that could notice the fault.
    async fn inject_random(self: &Rc<Self>, id: u64, mut rng: StdRng) {
        let Some(timeout_millis) = self.sessions.borrow().shortest_timeout_millis() else { return };
        let max_pause_millis = (timeout_millis * 5 / 2).clamp(1, MAX_DURATION_MILLIS);
        let sessions = self.sessions.borrow().ids();
        // A fault is left out if it conflicts with one that the user has caused.
        let _ = match rng.random_range(0..4) {
            0 => self.disconnect(id, None),
            1 => self.expire(id, sessions.choose(&mut rng).copied()),
            2 => self.kill_leader(id).await,
            _ => self.pause(id, rng.random_range(1..=max_pause_millis)).await,
        };
    }
}

fn conflict(message: &str) -> ControlError {
    ControlError::new(StatusCode::CONFLICT, message)
}
