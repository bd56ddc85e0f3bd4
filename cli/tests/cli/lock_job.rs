//! Tests that no process of a command outlives the key of `lock`, `elect` or `register`.

use crate::cli_support::{
    DevEnsemble, TestProcess, is_alive, open_pty, send_signal, wait_until, wrap_command,
    zabkeeper_command,
};
use rustix::process::{Pid, Signal, getsid, kill_process_group};
use std::fs::File;
use std::io::Write;
use std::process::Stdio;

const KEY_HOLDING_COMMANDS: [&[&str]; 3] =
    [&["lock", "a"], &["elect", "a"], &["register", "a", "value"]];

/// Starts a daemon: an orphan in a session of its own. It prints its id when it is ready.
const DAEMON_SCRIPT: &str = "(setsid sh -c 'echo $$; exec sleep 90' &)";
/// Like [`DAEMON_SCRIPT`], but only SIGKILL ends it.
const SIGNAL_IGNORING_DAEMON_SCRIPT: &str =
    "(setsid sh -c 'trap \"\" TERM INT HUP QUIT; echo $$; exec sleep 90' &)";

/// A process that holds the key `a`, and leads its own session and process group.
struct KeyHolder {
    process: TestProcess,
    /// The user's side of the terminal, if there is one.
    pty_master: Option<File>,
    /// The process whose id the script has printed first.
    worker_pid: u32,
}

impl KeyHolder {
    fn start(dev: &DevEnsemble, args: &[&str], script: &str, at_terminal: bool) -> Self {
        let command = zabkeeper_command(&[args, &["--", "sh", "-c", script]].concat());
        let wrapper: &[&str] = if at_terminal { &["setsid", "--ctty"] } else { &["setsid"] };
        let mut command = wrap_command(wrapper, &command);
        command.env("ZABKEEPER_ENDPOINTS", dev.endpoints());
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
        let pty_master = at_terminal.then(|| {
            let (pty_master, pty_slave) = open_pty();
            command.stdin(pty_slave);
            pty_master
        });
        let process = TestProcess::spawn(&mut command);
        let worker_pid = process.wait_for_line(|_| true).parse().expect("a process id");
        Self { process, pty_master, worker_pid }
    }

    fn signal_group(&self, signal: Signal) {
        kill_process_group(Pid::from_child(&self.process.child), signal).unwrap();
    }

    /// Lets a script continue that waits with `read`.
    fn close_stdin(&mut self) {
        drop(self.process.child.stdin.take());
    }

    fn assert_worker_ends_before_key(&self, dev: &DevEnsemble) {
        wait_until("the key is released", || dev.run(&["get", "a"]).exit_code == 1);
        assert!(!is_alive(self.worker_pid), "a process has outlived the key");
    }
}

fn parent_pid(pid: u32) -> Option<Pid> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    let id = status.lines().find_map(|line| line.strip_prefix("PPid:")).unwrap();
    Pid::from_raw(id.trim().parse().unwrap())
}

#[test]
fn a_request_to_stop_reaches_processes_outside_the_group() {
    let dev = DevEnsemble::start(&["--nodes", "1"]);
    let script = format!("{DAEMON_SCRIPT}; exec sleep 90");
    for args in KEY_HOLDING_COMMANDS {
        for at_terminal in [false, true] {
            let mut holder = KeyHolder::start(&dev, args, &script, at_terminal);
            holder.process.signal("TERM");
            holder.assert_worker_ends_before_key(&dev);
            assert_eq!(holder.process.wait_for_exit(), Some(128 + 15), "{args:?}");
        }
    }
}

#[test]
fn ctrl_c_and_a_closed_terminal_end_processes_that_ignore_their_signals() {
    let dev = DevEnsemble::start(&["--nodes", "1"]);
    // The daemon is a background process of a shell, so it also ignores SIGINT.
    let script = format!("(trap '' HUP; {DAEMON_SCRIPT}); exec sleep 90");
    let mut holder = KeyHolder::start(&dev, &["lock", "a"], &script, true);
    holder.pty_master.as_ref().unwrap().write_all(b"\x03").unwrap();
    holder.assert_worker_ends_before_key(&dev);
    assert_eq!(holder.process.wait_for_exit(), Some(128 + 2));

    let mut holder = KeyHolder::start(&dev, &["lock", "a"], &script, true);
    drop(holder.pty_master.take());
    holder.assert_worker_ends_before_key(&dev);
    assert_eq!(holder.process.wait_for_exit(), Some(128 + 1));
}

#[test]
fn command_is_killed_when_the_lock_holder_dies() {
    let dev = DevEnsemble::start(&["--nodes", "1"]);
    let script = format!("{SIGNAL_IGNORING_DAEMON_SCRIPT}; exec sleep 90");
    for command in ["lock", "elect", "register"] {
        for (at_terminal, whole_group) in [(false, false), (false, true), (true, true)] {
            // The key of a killed holder remains for a while, so each case has its own.
            let key = format!("{command}-{at_terminal}-{whole_group}");
            let mut args = vec![command, &key];
            if command == "register" {
                args.push("value");
            }
            let holder = KeyHolder::start(&dev, &args, &script, at_terminal);
            if whole_group {
                holder.signal_group(Signal::KILL)
            } else {
                holder.process.signal("KILL")
            }
            wait_until("the command is killed", || !is_alive(holder.worker_pid));
            assert_eq!(dev.run(&["get", &key]).exit_code, 0, "{key} was released first");
        }
    }
}

#[test]
#[ignore = "needs time"]
fn a_command_is_killed_before_the_key_of_a_suspended_holder_expires() {
    let dev = DevEnsemble::start(&["--nodes", "1"]);
    let script = format!("{SIGNAL_IGNORING_DAEMON_SCRIPT}; exec sleep 90");
    for at_terminal in [false, true] {
        let mut holder =
            KeyHolder::start(&dev, &["lock", "a", "--session", "2s"], &script, at_terminal);
        holder.signal_group(Signal::STOP);
        holder.assert_worker_ends_before_key(&dev);
        holder.signal_group(Signal::CONT);
        assert_eq!(holder.process.wait_for_exit(), Some(4));
    }
}

#[test]
fn command_is_killed_when_its_guard_process_dies() {
    let dev = DevEnsemble::start(&["--nodes", "1"]);
    let script = format!("{SIGNAL_IGNORING_DAEMON_SCRIPT}; read line; echo $PPID; exec sleep 90");
    let mut holder = KeyHolder::start(&dev, &["lock", "a"], &script, false);
    holder.close_stdin();
    send_signal(holder.process.wait_for_line(|_| true).parse().unwrap(), "KILL");
    holder.assert_worker_ends_before_key(&dev);
    assert_eq!(holder.process.wait_for_exit(), Some(128 + 9));
}

#[test]
fn background_processes_are_stopped_when_the_command_ends() {
    let dev = DevEnsemble::start(&["--nodes", "1"]);
    let script = format!("{DAEMON_SCRIPT}; read line; exit 7");
    for args in KEY_HOLDING_COMMANDS {
        let mut holder = KeyHolder::start(&dev, args, &script, false);
        holder.close_stdin();
        holder.assert_worker_ends_before_key(&dev);
        assert_eq!(holder.process.wait_for_exit(), Some(7), "{args:?}");
    }
}

#[test]
#[ignore = "needs time"]
fn background_processes_that_ignore_sigterm_are_killed() {
    let dev = DevEnsemble::start(&["--nodes", "1"]);
    let script = format!("{SIGNAL_IGNORING_DAEMON_SCRIPT}; exec sleep 90");
    let mut holder = KeyHolder::start(&dev, &["lock", "a"], &script, false);
    // Without a terminal, SIGHUP is no request to stop, but it ends the first process.
    holder.process.signal("HUP");
    holder.assert_worker_ends_before_key(&dev);
    assert_eq!(holder.process.wait_for_exit(), Some(128 + 1));
}

#[test]
fn keep_background_leaves_processes_running() {
    let dev = DevEnsemble::start(&["--nodes", "1"]);
    let script = "(sh -c 'echo $$; read line <&3; echo \"$line\"' &) 3<&0";
    let mut holder = KeyHolder::start(&dev, &["lock", "a", "--keep-background"], script, false);
    let mut stdin = holder.process.child.stdin.take().unwrap();
    assert_eq!(holder.process.wait_for_exit(), Some(0));
    assert_eq!(dev.run(&["get", "a"]).exit_code, 1);
    stdin.write_all(b"still here\n").unwrap();
    assert_eq!(holder.process.wait_for_line(|_| true), "still here");
}

#[test]
fn a_command_can_read_from_the_terminal() {
    let dev = DevEnsemble::start(&["--nodes", "1"]);
    let script = "echo $$; read answer < /dev/tty; echo $answer";
    let mut holder = KeyHolder::start(&dev, &["lock", "a"], script, true);
    // Ctrl-Z must have no effect, because no shell could resume the command.
    wait_until("the guard has left the session", || {
        let guard = getsid(parent_pid(holder.worker_pid)).unwrap();
        guard != Pid::from_child(&holder.process.child)
    });
    holder.pty_master.as_ref().unwrap().write_all(b"\x1ayes\n").unwrap();
    assert_eq!(holder.process.wait_for_line(|_| true), "yes");
    assert_eq!(holder.process.wait_for_exit(), Some(0));
}
