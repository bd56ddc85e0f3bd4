//! The details of a status that every application has.

use crate::build_info;
use crate::engine::frontend::AppContext;
use zabkeeper_core::replica::application::Application;
use zabkeeper_proto::{StatusDetails, StorageStatus, TlsStatus};

pub(crate) fn status_details<A: Application>(cx: &AppContext<A>) -> StatusDetails {
    let mut details = StatusDetails::default();
    build_info::VERSION.clone_into(&mut details.release);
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
