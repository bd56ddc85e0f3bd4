//! The event loop's side of TLS: passes connections to and from the handshake thread, and tells the
//! handlers when the mode or the certificates may have changed.

use super::context::Context;
use super::port_handler::PortHandler;
use super::ports::{Port, PortSpec};
use crate::metrics::Counter;
use crate::tls::{Failure, ListenerTls, NodeTls, Outcome};
use log::Level;

/// Passes one result of the handshake thread to the handler of a port. Returns false if there is
/// none.
pub(super) fn deliver_outcome<R>(
    cx: &mut Context<R>,
    spec: &PortSpec,
    handler: &mut dyn PortHandler<R>,
) -> bool {
    let Some(handshakes) = &cx.handshakes else {
        return false;
    };
    let Some(outcome) = handshakes.take_outcome(spec.class) else { return false };
    if matches!(outcome, Outcome::Accepted(_) | Outcome::Dialed(_, Ok(_))) {
        cx.telemetry.metrics().increment(Counter::TlsHandshakes);
    }
    match outcome {
        Outcome::Plain(stream, from) => handler.accept(cx, spec.port, stream, from),
        Outcome::PlainAtFrontend(index, stream, from) => {
            handler.accept(cx, Port::Frontend(index), stream, from);
        }
        Outcome::Accepted(established) => handler.accept_tls(cx, established),
        Outcome::Dialed(id, result) => handler.on_dialed(cx, id, result),
        Outcome::Failed(Failure { counter, text, frontend_port }) => {
            let config_key = frontend_port.and_then(|index| cx.frontend_ports.tls_setting(index));
            let text = format!("{text} ({})", config_key.unwrap_or(spec.config_key));
            cx.telemetry.log_and_count(counter, Level::Warn, cx.now, &text);
        }
    }
    true
}

/// Remembers which changes of TLS the handlers have seen.
#[derive(Default)]
pub(super) struct TlsWatcher {
    seen_check_count: Option<u64>,
}

impl TlsWatcher {
    /// True once for each change, and at the first call, if any port has TLS.
    pub(super) fn is_check_due(&mut self, cx: &Context) -> bool {
        if cx.handshakes.is_none() {
            return false;
        }
        let (node, listeners) = (cx.shared.tls.as_ref(), || cx.frontend_ports.distinct_tls());
        let count = node.map_or(0, NodeTls::check_count)
            + listeners().map(ListenerTls::check_count).sum::<u64>();
        let failed_reloads = node.map_or(0, NodeTls::failed_reloads)
            + listeners().map(ListenerTls::failed_reloads).sum::<u64>();
        let metrics = cx.telemetry.metrics();
        let uncounted = failed_reloads - metrics.count(Counter::TlsReloadFailed);
        metrics.add(Counter::TlsReloadFailed, uncounted);
        self.seen_check_count.replace(count) != Some(count)
    }
}
