//! A machine: its disk, its clocks, and its process while one runs.

use crate::callers::doors::Doors;
use crate::run::options::Options;
use crate::world::dice::{Dice, Stream, stream};
use crate::world::disk::Disk;
use crate::world::lane::Lane;
use crate::world::space::Space;
use crate::world::wide::Pace;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use zabkeeper_core::replica::{Input, Replica};
use zabkeeper_core::store::{Query, Tree};
use zabkeeper_core::words::{ConnId, Instant, NodeId, Now, Rng, Round, Ticket, Txid, WallTime};
use zabkeeper_core::zab::{Base, Change, Config, Event, HaltReason, Identity, Image, Status};

/// A machine of the cluster.
#[derive(Debug)]
#[allow(missing_docs, reason = "the names describe the fields")]
pub struct Host {
    /// Id of the node on this machine.
    pub id: NodeId,
    pub config: Config,
    pub disk: Disk,
    /// Journal including the records that the running process has issued but not yet flushed.
    pub issued: Image,
    /// Copy of the disk, made while the machine was stopped. A fault may restore it later.
    pub copy: Option<Disk>,
    /// Journal of the previous disk, if the disk of this machine was lost or replaced.
    pub grave: Option<Image>,
    /// True once the disk was lost or replaced. From then on, the ensemble must not count this
    /// machine in quorums.
    pub wiped: bool,
    /// True while the disk belongs to another ensemble, which shares no history with the simulated
    /// one.
    pub foreign: bool,
    /// True if the replaced disk makes the node a quorum of its own: see `faults/twins.rs`.
    pub twin: bool,
    /// True for a machine that has not been added to the ensemble yet.
    pub spare: bool,
    /// True once the first committed membership is certainly on the disk: the process has reported
    /// the commit, and all records that it has issued are flushed.
    pub formed: bool,
    /// Number of processes started on this machine.
    pub boots: u64,
    /// Value of [`Self::watched`] when the state store last made progress.
    store_moved: u64,
    /// Value of [`Self::watched`] when the journal last made progress.
    journal_moved: u64,
    /// Number of log reads from the disk.
    pub reads: u64,
    /// Speed of the disk.
    pub pace: Pace,
    /// Free space of the disk.
    pub space: Space,
    /// The running process, if any.
    pub process: Option<Process>,
    /// Reason why the last process halted, if it did.
    pub halted: Option<HaltReason>,
    /// Planned power loss: the number of actions that the process carries out before the power
    /// fails, and the downtime in microseconds.
    pub crash_after: Option<(u32, u64)>,
    /// Error of the wall clock in milliseconds.
    pub wall_skew: i64,
    /// Random generator for the choices of this machine, such as the delays of timers.
    pub rng: Rng,
    drift_ppm: i64,
    offset: u64,
    /// Start of the machine's current suspension, during which its clock stands still.
    asleep: Option<u64>,
    slept: u64,
    /// Start of the current pause of the process. A suspension of the machine is also treated as a
    /// pause.
    still: Option<u64>,
    stood: u64,
}

/// A running or paused process.
#[derive(Debug)]
pub struct Process {
    /// The node and its application.
    pub replica: Replica<Tree>,
    /// Status of the replica after its last step.
    pub status: Status,
    /// Inputs that arrived during a pause; `None` while the process is not paused.
    pub paused: Option<Vec<Input<Query>>>,
    /// Time at which the process's timer fires.
    pub tick_at: Option<u64>,
    /// Time until which the process is busy with the inputs that it has already taken.
    pub busy_until: u64,
    /// Inputs that arrived while the process was busy.
    pub held: VecDeque<Input<Query>>,
    /// True if `next_held` has already moved the timer event to the end of `held`. It moves the
    /// event only once, so that later inputs cannot delay it again.
    pub tick_placed: bool,
    /// True once the process has reported that the first membership is committed.
    pub saw_membership: bool,
    /// Last entry that the newest checkpoint contains.
    pub checkpoint: Option<Txid>,
    /// Parts of the next checkpoint, each with the last entry that the checkpoint will contain.
    pub parts: Vec<(Txid, Vec<Change>)>,
    /// Log reads in progress: for each connection, the entry after which the read begins.
    pub reads: BTreeMap<ConnId, Txid>,
    /// Followers that have identified themselves on a connection, but have not promised an epoch
    /// on it. They are recorded here because the process can receive the promise after the follower
    /// has closed the connection.
    pub followers: BTreeMap<ConnId, NodeId>,
    /// Unanswered client requests, each with the id of the simulated call that caused it, if any.
    pub tickets: BTreeMap<Ticket, Option<usize>>,
    /// Unanswered requests whose callers have given up. An answer is unnecessary but harmless.
    pub forgotten: BTreeSet<Ticket>,
    /// Connections of clients.
    pub doors: Doors,
}

impl Host {
    /// Creates a machine with an initialised, empty disk.
    pub fn new(seed: u64, identity: Identity, base: Base, options: &Options) -> Self {
        let id = identity.node;
        let mut rng = stream(seed, Stream::Clock).split(u64::from(id.get()));
        let most = u64::from(options.drift_ppm);
        let drift_ppm = rng.between(0, 2 * most) as i64 - most as i64;
        let offset = rng.between(0, 1_000_000_000);
        let disk = Disk::new(identity, base);
        Self {
            id,
            config: options.config(id),
            issued: disk.image.clone(),
            disk,
            copy: None,
            grave: None,
            wiped: false,
            foreign: false,
            twin: false,
            spare: false,
            formed: false,
            boots: 0,
            store_moved: 0,
            journal_moved: 0,
            reads: 0,
            pace: Pace::new(options),
            space: Space::default(),
            process: None,
            halted: None,
            crash_after: None,
            wall_skew: 0,
            rng,
            drift_ppm,
            offset,
            asleep: None,
            slept: 0,
            still: None,
            stood: 0,
        }
    }

    /// Suspends the machine: its monotonic clock stands still until it wakes.
    pub fn fall_asleep(&mut self, now: u64) {
        self.asleep.get_or_insert(now);
    }

    /// Pauses the process.
    pub fn pause(&mut self, now: u64) {
        self.still.get_or_insert(now);
    }

    /// Ends a suspension or a pause.
    pub fn wake(&mut self, now: u64) {
        self.slept += self.asleep.take().map_or(0, |since| now - since);
        self.stood += self.still.take().map_or(0, |since| now - since);
    }

    /// Microseconds from the start of the simulation to `now`, not counting the time during which
    /// the machine was suspended.
    fn awake(&self, now: u64) -> u64 {
        self.asleep.map_or(now, |since| since.min(now)) - self.slept
    }

    /// Microseconds from the start of the simulation to `now`, not counting the time during which
    /// the process was paused. A paused process cannot observe the progress of its disk.
    fn watched(&self, now: u64) -> u64 {
        self.still.map_or(now, |since| since.min(now)) - self.stood
    }

    /// Readings of the machine's clocks at the simulation time `now`.
    pub fn clock(&self, now: u64) -> Now {
        let local =
            i128::from(self.awake(now)) * i128::from(1_000_000 + self.drift_ppm) / 1_000_000;
        let wall = 1_700_000_000_000 + (now / 1000) as i64 + self.wall_skew;
        Now {
            at: Instant::from_micros(self.offset + local as u64),
            wall: WallTime::from_millis(wall as u64),
        }
    }

    /// Simulation time at which the machine's clock first shows `at` or later.
    pub fn when(&self, at: Instant) -> u64 {
        let local = i128::from(at.as_micros().saturating_sub(self.offset));
        let rate = i128::from(1_000_000 + self.drift_ppm);
        let awake = u64::try_from((local * 1_000_000 + rate - 1) / rate).unwrap_or(u64::MAX);
        awake.saturating_add(self.slept)
    }

    /// Journal whose records may have counted towards a quorum. If the disk was lost or replaced,
    /// this is the journal of the previous disk.
    pub fn ever(&self) -> impl Iterator<Item = &Image> {
        let present = (!self.wiped).then_some(&self.disk.image);
        present.into_iter().chain(&self.grave)
    }

    /// Election round of the process.
    pub fn round(&self) -> Round {
        self.process.as_ref().map_or(Round::default(), |process| process.status.round)
    }

    /// Replaces the disk after a new ensemble has been set up on the same addresses.
    pub fn start_over(&mut self, disk: Disk) {
        self.issued = disk.image.clone();
        self.disk = disk;
        (self.copy, self.grave, self.halted) = (None, None, None);
        (self.wiped, self.foreign, self.formed) = (false, false, false);
        self.twin = false;
    }

    /// Records that the flushes of a file made progress at the time `now`.
    pub fn moved(&mut self, lane: Lane, now: u64) {
        let watched = self.watched(now);
        match lane {
            Lane::Journal => self.journal_moved = watched,
            Lane::Store => self.store_moved = watched,
        }
    }

    /// Microseconds since the flushes of a file last made progress, not counting suspensions and
    /// pauses.
    pub fn stands(&self, lane: Lane, now: u64) -> u64 {
        let moved = match lane {
            Lane::Journal => self.journal_moved,
            Lane::Store => self.store_moved,
        };
        self.watched(now).saturating_sub(moved)
    }

    /// True if the journal is flushing and has made no progress for more than `patience`
    /// microseconds.
    pub fn journal_hangs(&self, now: u64, patience: u64) -> bool {
        let begun = self.disk.line(Lane::Journal).flushing() > 0;
        begun && self.stands(Lane::Journal, now) > patience
    }

    /// True if a request to change the membership has arrived, but waits because the process is
    /// paused or busy.
    pub fn has_queued_change(&self) -> bool {
        let changes = |input: &Input<Query>| matches!(input, Input::Event(Event::Administer(_)));
        let queued =
            |process: &Process| process.paused.iter().flatten().chain(&process.held).any(changes);
        self.process.as_ref().is_some_and(queued)
    }

    /// True if a process runs on this machine and is not paused.
    pub fn is_awake(&self) -> bool {
        self.process.as_ref().is_some_and(|process| process.paused.is_none())
    }
}
