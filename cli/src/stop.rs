//! Requests to stop: SIGTERM, SIGINT, and the loss of the terminal (SIGHUP). With `--watch-stdin`,
//! also a line on stdin, or the end of stdin.

use log::info;
use signal_hook::consts::{
    SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGTSTP, SIGTTIN, SIGTTOU, SIGUSR1, SIGUSR2,
};
use signal_hook::iterator::exfiltrator::WithRawSiginfo;
use signal_hook::iterator::{Signals, SignalsInfo};
use std::fs::File;
use std::io::{self, Read};
use std::sync::Arc;
use std::thread;

/// Signals that ask the process to stop. They are held back until [`Held::watch`] handles them.
#[derive(Debug)]
pub(crate) struct Held {
    signals: io::Result<Signals>,
    /// True if the process was started from a terminal.
    terminal: bool,
}

impl Held {
    /// Starts to collect the signals that ask the process to stop. From then on, they do not end
    /// the process directly.
    pub(crate) fn now() -> Self {
        // Only a process with a controlling terminal can open `/dev/tty`.
        Self { signals: Signals::new(heeded()), terminal: File::open("/dev/tty").is_ok() }
    }

    /// Calls `stop` with the reason for each request to stop, including requests that have arrived
    /// since the call of [`Held::now`].
    pub(crate) fn watch(
        self,
        stdin: bool,
        stop: impl Fn(&str) + Clone + Send + 'static,
    ) -> io::Result<()> {
        let (mut signals, terminal) = (self.signals?, self.terminal);
        let on_signal = stop.clone();
        thread::Builder::new().name("signals".to_owned()).spawn(move || {
            for signal in signals.forever() {
                match signal {
                    SIGINT => on_signal("SIGINT"),
                    SIGHUP if terminal => on_signal("SIGHUP"),
                    // Tools for log rotation send SIGHUP to daemons. This must not stop the
                    // process.
                    SIGHUP => {
                        info!("SIGHUP ignored: no terminal was lost; SIGTERM stops the process")
                    }
                    _ => on_signal("SIGTERM"),
                }
            }
        })?;
        if stdin {
            thread::Builder::new()
                .name("stdin".to_owned())
                .spawn(move || stop(wait_for_line(&mut io::stdin().lock())))?;
        }
        Ok(())
    }
}

/// Returns the signals that ask this process to stop. Omits signals that were ignored when the
/// process started, such as SIGHUP under `nohup`.
pub(crate) fn heeded() -> Vec<i32> {
    unignored(&[SIGTERM, SIGINT, SIGHUP])
}

/// Like [`heeded`], but also returns SIGQUIT, SIGUSR1 and SIGUSR2, for a process that runs a
/// command. Without a handler, these signals would end this process, but not the command.
fn forwarded() -> Vec<i32> {
    unignored(&[SIGTERM, SIGINT, SIGHUP, SIGQUIT, SIGUSR1, SIGUSR2])
}

/// Starts a thread that calls `handle` for each signal that the command of this process should
/// receive, and for the signals in `others`. The second argument of `handle` is true if the
/// terminal has sent the signal, for example after Ctrl-C. The terminal sends such a signal to the
/// whole foreground process group, so a command in the process group of this process has already
/// received it.
pub(crate) fn forward(
    others: &[i32],
    mut handle: impl FnMut(i32, bool) + Send + 'static,
) -> io::Result<()> {
    let signals = forwarded().into_iter().chain(unignored(others));
    let mut signals = SignalsInfo::<WithRawSiginfo>::new(signals)?;
    let each = move || {
        for info in signals.forever() {
            // `si_code` is positive if the signal comes from the kernel, not from a process.
            let by_terminal = info.si_code > 0 && matches!(info.si_signo, SIGINT | SIGQUIT);
            handle(info.si_signo, by_terminal);
        }
    };
    thread::Builder::new().name("signals".to_owned()).spawn(each)?;
    Ok(())
}

/// Keeps the signals of terminals and supervisors from ending or suspending this process. It
/// installs handlers, because child processes would inherit ignored signals.
pub(crate) fn discard_signals() -> io::Result<()> {
    for signal in forwarded().into_iter().chain(unignored(&[SIGTSTP, SIGTTIN, SIGTTOU])) {
        signal_hook::flag::register(signal, Arc::default())?;
    }
    Ok(())
}

fn unignored(signals: &[i32]) -> Vec<i32> {
    // Without /proc, assume that no signal is ignored.
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let ignored = ignored(&status);
    signals.iter().copied().filter(|signal| ignored & (1 << (signal - 1)) == 0).collect()
}

/// Reads the set of ignored signals from `/proc/PID/status`, with one bit for each signal.
pub(crate) fn ignored(status: &str) -> u64 {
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
    fn ignored_signals_are_read_as_the_kernel_writes_them() {
        assert_eq!(ignored("Name:\tx\nSigIgn:\t0000000000001003\nSigCgt:\t01\n"), 0x1003);
        assert_eq!(ignored(""), 0);
    }
}
