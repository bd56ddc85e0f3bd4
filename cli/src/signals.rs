//! Requests to stop: SIGTERM, SIGINT, and the loss of the terminal (SIGHUP). With `--watch-stdin`,
//! also a line on stdin, or the end of stdin.

use log::info;
use signal_hook::consts::{
    SIGCHLD, SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGTSTP, SIGTTIN, SIGTTOU, SIGUSR1, SIGUSR2,
};
use signal_hook::iterator::exfiltrator::WithRawSiginfo;
use signal_hook::iterator::{Signals, SignalsInfo};
use signal_hook::low_level::emulate_default_handler;
use std::fs::File;
use std::io::{self, Read};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::thread;

/// Signals that ask the process to stop. They are queued until [`StopSignals::spawn_handler`]
/// handles them.
#[derive(Debug)]
pub(crate) struct StopSignals {
    signals: io::Result<Signals>,
    /// True if the process was started from a terminal.
    has_terminal: bool,
}

impl StopSignals {
    /// Starts to collect the signals that ask the process to stop. From then on, they do not end
    /// the process directly.
    pub(crate) fn install() -> Self {
        // Only a process with a controlling terminal can open `/dev/tty`.
        Self { signals: Signals::new(stop_signals()), has_terminal: File::open("/dev/tty").is_ok() }
    }

    /// Calls `on_stop` with the reason for each request to stop, including requests that have
    /// arrived since the call of [`StopSignals::install`].
    pub(crate) fn spawn_handler(
        self,
        watch_stdin: bool,
        on_stop: impl Fn(&str) + Clone + Send + 'static,
    ) -> io::Result<()> {
        let mut signals = self.signals?;
        let has_terminal = self.has_terminal;
        let on_signal = on_stop.clone();
        thread::Builder::new().name("signals".to_owned()).spawn(move || {
            for signal in signals.forever() {
                match signal {
                    SIGINT => on_signal("SIGINT"),
                    SIGHUP if has_terminal => on_signal("SIGHUP"),
                    // Tools for log rotation send SIGHUP to daemons. This must not stop the
                    // process.
                    SIGHUP => {
                        info!("SIGHUP ignored: no terminal was lost; SIGTERM stops the process")
                    }
                    _ => on_signal("SIGTERM"),
                }
            }
        })?;
        if watch_stdin {
            thread::Builder::new()
                .name("stdin".to_owned())
                .spawn(move || on_stop(wait_for_line(&mut io::stdin().lock())))?;
        }
        Ok(())
    }
}

/// Returns the signals that ask this process to stop. Omits signals that were ignored when the
/// process started, such as SIGHUP under `nohup`.
pub(crate) fn stop_signals() -> Vec<i32> {
    without_ignored_signals(&[SIGTERM, SIGINT, SIGHUP])
}

/// Like [`stop_signals`], but also returns SIGQUIT, SIGUSR1 and SIGUSR2, for a process that runs a
/// command. Without a handler, these signals would end this process, but not the command.
fn forwarded_signals() -> Vec<i32> {
    without_ignored_signals(&[SIGTERM, SIGINT, SIGHUP, SIGQUIT, SIGUSR1, SIGUSR2])
}

/// Starts a thread that calls `handle` for each signal that the command of this process should
/// receive, and for the signals in `extra_signals`. The second argument of `handle` is true if the
/// terminal has sent the signal, for example after Ctrl-C. The terminal sends such a signal to the
/// whole foreground process group, so a command in the process group of this process has already
/// received it.
pub(crate) fn spawn_forwarder(
    extra_signals: &[i32],
    mut handle: impl FnMut(i32, bool) + Send + 'static,
) -> io::Result<()> {
    let signals = forwarded_signals().into_iter().chain(without_ignored_signals(extra_signals));
    let mut signals = SignalsInfo::<WithRawSiginfo>::new(signals)?;
    let run = move || {
        for info in signals.forever() {
            // `si_code` is positive if the signal comes from the kernel, not from a process.
            let from_terminal = info.si_code > 0 && matches!(info.si_signo, SIGINT | SIGQUIT);
            handle(info.si_signo, from_terminal);
        }
    };
    thread::Builder::new().name("signals".to_owned()).spawn(run)?;
    Ok(())
}

/// Keeps the signals of terminals and supervisors from ending or suspending this process. It
/// installs handlers, because child processes would inherit ignored signals.
pub(crate) fn install_noop_handlers() -> io::Result<()> {
    for signal in
        forwarded_signals().into_iter().chain(without_ignored_signals(&[SIGTSTP, SIGTTIN, SIGTTOU]))
    {
        signal_hook::flag::register(signal, Arc::default())?;
    }
    Ok(())
}

fn without_ignored_signals(signals: &[i32]) -> Vec<i32> {
    // Without /proc, assume that no signal is ignored.
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let ignored_mask = parse_ignored_mask(&status);
    signals.iter().copied().filter(|signal| ignored_mask & (1 << (signal - 1)) == 0).collect()
}

/// Reads the set of ignored signals from `/proc/PID/status`, with one bit for each signal.
pub(crate) fn parse_ignored_mask(status: &str) -> u64 {
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).unwrap_or(0)
}

/// Waits for a newline or the end of the input, and returns a description of which came first.
fn wait_for_line(input: &mut impl Read) -> &'static str {
    let mut byte = [0];
    loop {
        match input.read(&mut byte) {
            Ok(0) => return "the end of stdin",
            Ok(_) if byte == *b"\n" => return "a line on stdin",
            Ok(_) => {}
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(_) => return "the loss of stdin",
        }
    }
}

/// Installs a handler for SIGCHLD. If this process ignored the signal, the system would discard the
/// exit statuses of commands.
pub(crate) fn install_sigchld_handler() -> io::Result<()> {
    signal_hook::flag::register(SIGCHLD, Arc::new(AtomicBool::new(false)))?;
    Ok(())
}

/// Ends this process by the signal's default action, so that the parent process sees the reason.
pub(crate) fn exit_by_signal(signal: i32) -> ! {
    // In a container, this process may have the id 1. The kernel then ignores default actions, and
    // `emulate_default_handler` would abort the process.
    if std::process::id() != 1 {
        let _ = emulate_default_handler(signal);
    }
    std::process::exit(128 + signal)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_newline_or_the_end_of_stdin_asks_to_stop() {
        assert_eq!(wait_for_line(&mut b"".as_slice()), "the end of stdin");
        assert_eq!(wait_for_line(&mut b"abc".as_slice()), "the end of stdin");
        let mut input = b"abc\nrest".as_slice();
        assert_eq!(wait_for_line(&mut input), "a line on stdin");
        assert_eq!(input, b"rest");
    }

    #[test]
    fn ignored_mask_is_parsed_from_proc_status() {
        assert_eq!(
            parse_ignored_mask("Name:\tx\nSigIgn:\t0000000000001003\nSigCgt:\t01\n"),
            0x1003
        );
        assert_eq!(parse_ignored_mask(""), 0);
    }
}
