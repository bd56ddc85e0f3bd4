//! `zabkeeper dev`: an ensemble of real node processes on this machine.

mod chaos;
mod history;
mod output;

use crate::exit::{Failure, OTHER_FAILURE};
use crate::local_ensemble::child::{NodeProcess, ProcessEvent, describe_exit};
use crate::local_ensemble::layout::{EnsembleLayout, LayoutOptions, NodeSpec};
use crate::local_ensemble::pointer::DevPointer;
use crate::local_ensemble::probe::{ProbeResult, spawn_write_probe};
use crate::local_ensemble::setting::{Setting, parse_setting};
use crate::output::OutputFormat;
use crate::signals::StopSignals;
use chaos::{Chaos, ChaosEvent};
use clap::{Args, ValueEnum};
use output::DevOutput;
use rustix::process::{Pid, Signal, kill_process};
use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::path::PathBuf;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread;
use std::time::{Duration, Instant};
use tokio::sync::oneshot;
use zabkeeper_runtime_mio::exit_code::forbids_restart;
use zabkeeper_runtime_mio::storage::lock_holder_pid;

/// Nodes that do not stop within this time are killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// Polling interval while `dev` waits for the end of a node that the user has restarted by hand.
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Interval at which `dev` checks whether any node is still running. The check is necessary because
/// `dev` receives no events from nodes that the user has restarted by hand.
const LIVENESS_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Signals within this time are treated as one request to stop, because some senders signal both a
/// process and its process group.
const SIGNAL_DEBOUNCE_TIME: Duration = Duration::from_secs(1);

#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  zabkeeper dev                            # three nodes; their data is removed at the end
  zabkeeper dev --nodes 5
  zabkeeper dev --data-dir ./ensemble      # keep data and ports; start again where it stopped
  zabkeeper dev --tls                      # with certificates, to try users and roles
  zabkeeper dev --chaos --seed 7           # test a ZooKeeper application against random faults
  zabkeeper dev --chaos=manual             # only the faults that a test requests

ZooKeeper's clients can connect to every node, and to the first one at port 2181 if that is free.
With --tls, they need a certificate, and port 2181 is not used.

Other commands find these nodes without options. If they need variables for that, `dev` prints them.

Each node is a separate process with its own files. To try a failure, kill one with kill -9 PID:
the others continue, and `dev` prints the command that restarts it.

With --chaos, a POST to the control URL requests a fault, GET lists the faults, DELETE ends them:
  curl 127.0.0.1:4216/faults -d '{\"fault\":\"lose-reply\",\"op\":\"create\",\"under\":\"/locks\"}'
The faults are lose-request, lose-reply, delay, disconnect, expire, kill-leader, pause and random.")]
pub(crate) struct DevArgs {
    /// Number of nodes, 1 to 7 [default: the number stored in the data directory, or 3]
    #[arg(long, value_parser = clap::value_parser!(u8).range(1..=7))]
    pub(crate) nodes: Option<u8>,
    /// Keep configuration, data and logs here [default: a temporary directory, removed at the end]
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: Option<PathBuf>,
    /// Base port. Node i uses the five ports that follow PORT + 10 (i - 1); PORT itself serves as a
    /// lock [default: 4210; if ports are in use, 4310, 4410 and so on]
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..=65_400))]
    pub(crate) base_port: Option<u16>,
    /// A setting for all nodes, named as in the configuration file, such as Timeouts.PingMs=50. May
    /// be repeated
    #[arg(long, value_name = "NAME=VALUE", value_parser = parse_setting)]
    pub(crate) set: Vec<Setting>,
    /// Require TLS, with a new CA and a certificate for admin. The data directory remembers this
    #[arg(long)]
    pub(crate) tls: bool,
    /// Inject faults that ZooKeeper's guarantees allow, such as lost replies and expired sessions.
    /// Without a MODE, they are random
    #[arg(long, value_name = "MODE", num_args = 0..=1, default_missing_value = "random")]
    #[arg(conflicts_with_all = ["data_dir", "tls"])]
    pub(crate) chaos: Option<ChaosMode>,
    /// The seed of the random faults [default: a new one, which is printed]
    #[arg(long, value_name = "N", requires = "chaos", conflicts_with_all = ["data_dir", "tls"])]
    pub(crate) seed: Option<u64>,
    /// Stop when stdin ends or receives a line
    #[arg(long)]
    pub(crate) watch_stdin: bool,
    /// How to print events
    #[arg(long, short, value_enum, default_value_t = OutputFormat::Text)]
    pub(crate) output: OutputFormat,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum ChaosMode {
    /// Random faults, and those that a test requests
    Random,
    /// Only the faults that a test requests over HTTP
    Manual,
}

impl DevArgs {
    fn check_chaos(&self) -> Result<(), Failure> {
        if self.chaos.is_some() && self.nodes.is_some_and(|nodes| nodes != 3) {
            return Err(Failure::usage("--chaos needs three nodes; leave out --nodes"));
        }
        if self.chaos.is_some() && self.set.iter().any(Setting::is_address) {
            return Err(Failure::usage("--chaos chooses all addresses; leave them out of --set"));
        }
        if self.chaos == Some(ChaosMode::Manual) && self.seed.is_some() {
            return Err(Failure::usage("--chaos=manual has no random faults; leave out --seed"));
        }
        Ok(())
    }
}

/// An event for the main loop of `dev`.
#[derive(Debug)]
enum SupervisorEvent {
    /// A request to stop, with its reason.
    Stop(String),
    /// An event of the node with this index.
    Process(usize, ProcessEvent),
    Probe(ProbeResult),
    /// The nodes with these names have not begun their history in time.
    NoHistory(Vec<String>),
    Chaos(ChaosEvent),
}

/// Runs the ensemble until a request to stop.
pub(crate) fn run(args: &DevArgs, signals: StopSignals) -> Result<(), Failure> {
    args.check_chaos()?;
    let (sender, events) = mpsc::channel();
    let stop_sender = sender.clone();
    signals
        .spawn_handler(args.watch_stdin, move |reason| {
            // An error means that the main loop has already ended.
            let _ = stop_sender.send(SupervisorEvent::Stop(reason.to_owned()));
        })
        .map_err(|error| {
            Failure::new(OTHER_FAILURE, format_args!("cannot watch for signals: {error}"))
        })?;
    let layout = EnsembleLayout::open(&LayoutOptions {
        nodes: args.nodes,
        data_dir: args.data_dir.as_deref(),
        base_port: args.base_port,
        settings: &args.set,
        tls: args.tls,
        wants_default_zookeeper_port: true,
        records_history: true,
    })?;
    // Without this file, `history` and `undelete` only ask for --config.
    let _pointer = layout.uses_default_ports().then(|| DevPointer::create(&layout.dir));
    let chaos = args.chaos.map(|mode| Chaos::bind(&layout, mode == ChaosMode::Random, args.seed));
    let chaos = chaos.transpose().map_err(|error| {
        Failure::new(OTHER_FAILURE, format_args!("cannot open the ports for --chaos: {error}"))
    })?;

    let mut supervisor = Supervisor {
        output: DevOutput::new(args.output).map_err(|error| {
            Failure::new(OTHER_FAILURE, format_args!("cannot start a thread: {error}"))
        })?,
        nodes: Vec::new(),
        events,
        sender,
        has_write_probe_succeeded: false,
        has_ensemble_formed: layout.has_formed,
        chaos,
        pending_restarts: BTreeMap::new(),
    };
    // An ensemble that has run before continues its history, and so misses no write.
    let begins_history = !layout.has_formed && !args.set.iter().any(Setting::disables_history);
    let result =
        supervisor.start(&layout, begins_history).and_then(|()| supervisor.supervise(&layout));
    supervisor.stop();
    drop(supervisor.nodes);
    for spec in &layout.specs {
        stop_restarted_node(spec, &supervisor.output);
    }
    match &layout.temp_dir {
        Some(_) => supervisor.output.print_text(&format!("Removing {}.", layout.dir.display())),
        None => supervisor
            .output
            .print_text(&format!("Data, configuration and logs stay in {}.", layout.dir.display())),
    }
    result
}

struct Supervisor {
    output: DevOutput,
    nodes: Vec<NodeProcess>,
    events: Receiver<SupervisorEvent>,
    sender: Sender<SupervisorEvent>,
    has_write_probe_succeeded: bool,
    /// True once the ensemble has formed. After that, a majority of the nodes is enough to serve
    /// clients.
    has_ensemble_formed: bool,
    /// Taken when the ensemble is ready, so that no fault precedes that report.
    chaos: Option<Chaos>,
    /// The indexes of the nodes that a fault has killed, and who waits for their restart.
    pending_restarts: BTreeMap<usize, oneshot::Sender<()>>,
}

impl Supervisor {
    fn start(&mut self, layout: &EnsembleLayout, begins_history: bool) -> Result<(), Failure> {
        let specs = self.chaos.as_ref().map_or(&layout.specs, |chaos| &chaos.specs);
        for (index, spec) in specs.iter().enumerate() {
            let node = self.start_node(index, spec)?;
            self.nodes.push(node);
        }
        self.output.report_started(layout, &self.nodes);
        let sender = self.sender.clone();
        let endpoints = layout.specs.iter().map(|spec| spec.endpoint.clone()).collect();
        let specs = layout.specs.clone();
        spawn_write_probe(endpoints, layout.tls(), move |result| {
            if begins_history && matches!(result, ProbeResult::Succeeded { .. }) {
                let names = history::wait_until_recording(&specs);
                let _ = sender.send(SupervisorEvent::NoHistory(names));
            }
            sender.send(SupervisorEvent::Probe(result)).is_ok()
        })
    }

    fn start_node(&self, index: usize, spec: &NodeSpec) -> Result<NodeProcess, Failure> {
        let sender = self.sender.clone();
        NodeProcess::start(spec.clone(), move |event| {
            let _ = sender.send(SupervisorEvent::Process(index, event));
        })
        .map_err(|error| {
            Failure::new(OTHER_FAILURE, format_args!("cannot start {}: {error}", spec.name))
        })
    }

    fn supervise(&mut self, layout: &EnsembleLayout) -> Result<(), Failure> {
        let started_at = Instant::now();
        let mut without_history = Vec::new();
        loop {
            let event = match self.events.recv_timeout(LIVENESS_CHECK_INTERVAL) {
                Ok(event) => event,
                Err(RecvTimeoutError::Disconnected) => return Ok(()),
                // Nodes that the user has restarted by hand send no events, so check whether any of
                // them is still running.
                Err(RecvTimeoutError::Timeout) if self.nodes.iter().any(is_node_running) => {
                    continue;
                }
                Err(RecvTimeoutError::Timeout) => {
                    return Err(Failure::new(OTHER_FAILURE, "all nodes have ended"));
                }
            };
            match event {
                SupervisorEvent::Stop(reason) => {
                    self.output.print_text(&format!("Stopping all nodes: {reason}."));
                    return Ok(());
                }
                SupervisorEvent::Process(_, ProcessEvent::Ready) => {}
                SupervisorEvent::Process(index, ProcessEvent::Exited) => {
                    if let Some(done) = self.pending_restarts.remove(&index) {
                        self.restart_node(index)?;
                        let _ = done.send(());
                    } else if let ControlFlow::Break(failure) = self.on_node_exit(index) {
                        return Err(failure);
                    }
                }
                SupervisorEvent::Probe(ProbeResult::Failed(reason))
                    if !self.has_write_probe_succeeded =>
                {
                    let waited = started_at.elapsed().as_secs();
                    self.output.print_text(&format!(
                        "Still waiting for a leader after {waited} s: {reason}"
                    ));
                }
                SupervisorEvent::Probe(ProbeResult::Failed(_)) => {}
                SupervisorEvent::Probe(ProbeResult::Succeeded { leader_addr }) => {
                    self.has_write_probe_succeeded = true;
                    if !self.has_ensemble_formed {
                        self.has_ensemble_formed = true;
                        layout.record_formed();
                    }
                    self.output.report_ready(
                        layout,
                        &self.nodes,
                        &leader_addr,
                        started_at.elapsed(),
                        self.chaos.as_ref(),
                        &without_history,
                    );
                    self.start_chaos()?;
                }
                SupervisorEvent::NoHistory(names) => without_history = names,
                SupervisorEvent::Chaos(event) => self.on_chaos_event(event),
            }
        }
    }

    fn start_chaos(&mut self) -> Result<(), Failure> {
        let Some(chaos) = self.chaos.take() else { return Ok(()) };
        let sender = self.sender.clone();
        let on_event = move |event| {
            let _ = sender.send(SupervisorEvent::Chaos(event));
        };
        chaos.start(on_event).map_err(|error| {
            Failure::new(OTHER_FAILURE, format_args!("cannot start a thread: {error}"))
        })
    }

    /// Errors of replies are ignored: they mean that nobody waits any more.
    fn on_chaos_event(&mut self, event: ChaosEvent) {
        match event {
            ChaosEvent::Fired(fault) => self.output.report_fault(&fault),
            ChaosEvent::ListRunning(reply) => {
                let running = self.nodes.iter().filter(|node| node.is_running());
                let _ = reply.send(running.map(|node| node.spec.clone()).collect());
            }
            ChaosEvent::Pause(done) => {
                self.nodes.iter().for_each(NodeProcess::pause);
                let _ = done.send(());
            }
            ChaosEvent::Resume => self.nodes.iter().for_each(NodeProcess::resume),
            ChaosEvent::Restart(name, done) => {
                let is_target = |node: &NodeProcess| node.spec.name == name && node.is_running();
                if let Some(index) = self.nodes.iter().position(is_target) {
                    self.nodes[index].kill();
                    self.pending_restarts.insert(index, done);
                }
            }
        }
    }

    fn restart_node(&mut self, index: usize) -> Result<(), Failure> {
        // The old process must have released its ports and its directory.
        self.nodes[index].wait();
        self.nodes[index] = self.start_node(index, &self.nodes[index].spec)?;
        self.output.report_restarted(&self.nodes[index]);
        Ok(())
    }

    /// Reports a node that ended unexpectedly. If the ensemble has not formed yet, `dev` ends, too,
    /// because an ensemble needs all its nodes to form.
    fn on_node_exit(&mut self, index: usize) -> ControlFlow<Failure> {
        let Some(node) = self.nodes.get_mut(index) else {
            return ControlFlow::Continue(());
        };
        let Some(status) = node.wait() else {
            return ControlFlow::Continue(());
        };
        let code = status.as_ref().ok().and_then(|status| u8::try_from(status.code()?).ok());
        let description = describe_exit(status);
        self.output.report_exited(node, &description, !code.is_some_and(forbids_restart));
        let name = &node.spec.name;
        if !self.has_ensemble_formed {
            return ControlFlow::Break(Failure::new(
                OTHER_FAILURE,
                format_args!(
                    "{name} ended before the ensemble was formed ({description}); an ensemble needs all \
                     its nodes once, when it starts for the first time"
                ),
            ));
        }
        if self.nodes.iter().any(is_node_running) {
            return ControlFlow::Continue(());
        }
        ControlFlow::Break(Failure::new(OTHER_FAILURE, "all nodes have ended"))
    }

    /// Stops all nodes and waits for them. Kills nodes that take too long. A second request to stop
    /// kills all nodes.
    fn stop(&mut self) {
        for node in &mut self.nodes {
            node.request_stop();
            node.resume();
        }
        let started_at = Instant::now();
        let deadline = started_at + STOP_TIMEOUT;
        while self.nodes.iter().any(NodeProcess::is_running) {
            let remaining = deadline.saturating_duration_since(Instant::now());
            match self.events.recv_timeout(remaining) {
                Ok(SupervisorEvent::Process(index, ProcessEvent::Exited)) => {
                    if let Some(node) = self.nodes.get_mut(index)
                        && let Some(status) = node.wait()
                    {
                        self.output.report_stopped(node, &describe_exit(status));
                    }
                }
                Ok(SupervisorEvent::Stop(_)) if started_at.elapsed() < SIGNAL_DEBOUNCE_TIME => {}
                Ok(SupervisorEvent::Stop(_)) | Err(RecvTimeoutError::Timeout) => {
                    for node in self.nodes.iter_mut().filter(|node| node.is_running()) {
                        self.output.print_text(&format!(
                            "Killing {}, which did not stop.",
                            node.spec.name
                        ));
                        node.kill();
                        node.wait();
                    }
                }
                Ok(_) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
        }
    }
}

/// True if the node's process is running, whether `dev` or the user has started it.
fn is_node_running(node: &NodeProcess) -> bool {
    node.is_running() || lock_holder_pid(&node.spec.data_dir).is_some()
}

/// Stops a node that the user has restarted by hand. [`DevOutput::report_exited`] prints the
/// command for such a restart.
fn stop_restarted_node(spec: &NodeSpec, output: &DevOutput) {
    let find_pid =
        || lock_holder_pid(&spec.data_dir).and_then(|pid| Pid::from_raw(pid.try_into().ok()?));
    let Some(pid) = find_pid() else { return };
    let name = &spec.name;
    // An error means that the process has just ended, or belongs to another user.
    let _ = kill_process(pid, Signal::TERM);
    let deadline = Instant::now() + STOP_TIMEOUT;
    while find_pid() == Some(pid) {
        if Instant::now() > deadline {
            return output.print_text(&format!("{name} still runs as process {pid}."));
        }
        thread::sleep(EXIT_POLL_INTERVAL);
    }
    output.print_text(&format!("{name}, which was started again, has stopped."));
}
