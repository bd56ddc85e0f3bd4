//! The details of a status that every application has.

use crate::build_info;
use crate::engine::frontend::AppContext;
use zabkeeper_core::replica::application::Application;
use zabkeeper_proto::{StatusDetails, StorageStatus, TlsStatus};

const MAX_CAUSE_CHARS: usize = 500;

pub fn status_details<A: Application>(cx: &AppContext<A>) -> StatusDetails {
    let mut details = StatusDetails::default();
    build_info::VERSION.clone_into(&mut details.release);
    details.has_state_digest = A::HAS_STATE_DIGEST && application_name(cx).is_some();
    details.checkpoint_error = describe_save_error(cx).unwrap_or_default();
    details.response_digests = cx.replica.app().response_digests(cx.replica.applied_revision());
    details.response_digest_sums = cx.replica.app().response_digest_sums();
    details.dropped_state_bytes = cx.replica.app().dropped_state_bytes();
    details.port_warnings.clone_from(&cx.diagnostics.link_monitor.warnings);
    details.old_copy_warning = cx.diagnostics.old_copy_monitor.warning.clone().unwrap_or_default();
    details.slow_flush_millis = cx.diagnostics.slow_flush_millis;
    let space = cx.free_space.get();
    let storage = details.storage.insert(StorageStatus::default());
    storage.keys = cx.replica.app().element_count() as u64;
    storage.state_bytes = cx.replica.app().memory_bytes() as u64;
    storage.state_limit_bytes = cx.shared.max_state_bytes as u64;
    storage.disk_free_bytes = space.map(|space| space.free_bytes);
    storage.disk_size_bytes = space.map(|space| space.total_bytes);
    if let Some(tls) = &cx.tls {
        let expiry = tls.expiry();
        let status = details.tls.insert(TlsStatus::default());
        status.mode = tls.mode();
        status.certificate_expires_at = expiry.certificate_at;
        status.ca_expires_at = expiry.ca_at;
        status.is_expiry_near = expiry.is_near;
        status.plain_text_members = cx.plain_text_members.iter().copied().collect();
        details.expiry_warnings.extend(tls.certificate().client_ca_warning());
        details.refused_reloads.extend(tls.reload_failures().current());
    }
    details
}

/// `None` unless the application's state cannot be saved.
pub(crate) fn describe_save_error<A: Application>(cx: &AppContext<A>) -> Option<String> {
    let error = cx.replica.save_error()?;
    let name = application_name(cx).unwrap_or("the application");
    // The text must fit into a status, but a decoder's message may quote any part of the state.
    let cause: String = error.to_string().chars().take(MAX_CAUSE_CHARS).collect();
    Some(format!(
        "no checkpoint of the state of {name} is possible, because {cause}. The node serves and \
         keeps all commands, but its log grows, and it cannot send its state to other nodes: \
         correct the serialization of {name}, and restart"
    ))
}

/// `None` for the tree.
fn application_name<A: Application>(cx: &AppContext<A>) -> Option<&str> {
    cx.replica.node().ensemble().latest().application()
}
