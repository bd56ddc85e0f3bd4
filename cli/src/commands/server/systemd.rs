//! Messages to systemd, for units with `Type=notify`.

use std::ffi::OsString;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;
use std::{env, io, process, thread};

/// Several keepalives per timeout, so that a late one does not end the process.
const KEEPALIVES_PER_TIMEOUT: u32 = 4;

/// Tells systemd the state of this process, such as `READY=1`. Does nothing without systemd.
pub(crate) fn notify(state: &str) {
    let Some(name) = env::var_os("NOTIFY_SOCKET").filter(|name| !name.is_empty()) else { return };
    if let Err(error) = send(&name, state) {
        log::warn!("cannot send {state:?} to systemd: {error}");
    }
}

/// If the unit sets `WatchdogSec`, starts a thread that sends keepalives to systemd. It calls
/// `await_liveness` before each one, so systemd restarts the process if that function blocks.
pub(crate) fn start_watchdog(await_liveness: impl Fn() + Send + 'static) -> io::Result<()> {
    let Some(timeout) = watchdog_timeout() else { return Ok(()) };
    let send_keepalives = move || {
        loop {
            await_liveness();
            notify("WATCHDOG=1");
            thread::sleep(timeout / KEEPALIVES_PER_TIMEOUT);
        }
    };
    thread::Builder::new().name("watchdog".to_owned()).spawn(send_keepalives).map(drop)
}

fn watchdog_timeout() -> Option<Duration> {
    // This process may have inherited the variables of another one.
    if env::var("WATCHDOG_PID").is_ok_and(|pid| pid != process::id().to_string()) {
        return None;
    }
    let micros = env::var("WATCHDOG_USEC").ok()?.parse().ok()?;
    Some(Duration::from_micros(micros)).filter(|timeout| !timeout.is_zero())
}

fn send(name: &OsString, state: &str) -> io::Result<()> {
    let addr = match name.as_bytes() {
        [b'@', name @ ..] => SocketAddr::from_abstract_name(name)?,
        _ => SocketAddr::from_pathname(name)?,
    };
    UnixDatagram::unbound()?.send_to_addr(state.as_bytes(), &addr).map(|_| ())
}
