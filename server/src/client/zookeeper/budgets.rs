//! The limits for one request on the ZooKeeper port, and the advice for operators who meet a limit.
//!
//! A budget defaults to its maximum, the node's share of the memory. One request may fill only a
//! fixed amount of it, because the event loop does nothing else meanwhile. A setting replaces both.
//! So advice must never name a value below the share, nor one that has no effect.

use zabkeeper_runtime_mio::parts::client_share_bytes;
use zabkeeper_tree::service::Limits;

const CLIENTS_SETTING: &str = "Limits.ClientsBytes";
const WATCH_SETTING: &str = "ZooKeeper.WatchBytes";

/// The settings are in bytes, and `None` if the user has not set them.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MemorySettings {
    clients_bytes: Option<usize>,
    watch_bytes: Option<usize>,
    share_bytes: usize,
}

impl MemorySettings {
    pub(crate) fn new(clients_bytes: Option<usize>, watch_bytes: Option<usize>) -> Self {
        Self { clients_bytes, watch_bytes, share_bytes: client_share_bytes().unwrap_or(0) }
    }

    pub(crate) fn max_list_bytes(&self) -> usize {
        let bytes = self.clients_bytes.unwrap_or(Limits::default().memory_bytes);
        // The length of a packet is an `i32`, and also covers its header.
        (bytes - bytes / 4).min(i32::MAX as usize - (1 << 20))
    }

    pub(crate) fn max_event_bytes_per_entry(&self) -> usize {
        self.watch_bytes.unwrap_or(Limits::default().zookeeper_watch_bytes)
    }

    pub(super) fn advice_for_buffers(&self) -> String {
        self.advice_for_budget(CLIENTS_SETTING, self.clients_bytes)
    }

    pub(super) fn advice_for_large_reply(&self) -> String {
        let share = self.share_bytes;
        if self.clients_bytes.is_some() {
            self.advice_for_buffers()
        } else if share > Limits::default().memory_bytes {
            format!("set {CLIENTS_SETTING} to {share}, the node's present budget")
        } else {
            format!("give the node more memory, and set {CLIENTS_SETTING} to an eighth of it")
        }
    }

    pub(super) fn advice_for_watches(&self) -> String {
        let share = self.share_bytes;
        let advice = self.advice_for_budget(WATCH_SETTING, self.watch_bytes);
        if self.watch_bytes.is_some() || share <= self.max_event_bytes_per_entry() {
            return advice;
        }
        format!(
            "{advice}. If a single write triggers more than a million watches, set \
             {WATCH_SETTING} to {share}, the node's present budget"
        )
    }

    fn advice_for_budget(&self, name: &str, setting: Option<usize>) -> String {
        let share = self.share_bytes;
        match setting {
            None => "give the node more memory".to_owned(),
            Some(bytes) if bytes < share => format!("raise {name} to {share}"),
            Some(_) => format!("give the node more memory, and set {name} to an eighth of it"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    fn settings(setting_mib: Option<usize>, share_mib: usize) -> MemorySettings {
        let bytes = setting_mib.map(|mib| mib * MIB);
        MemorySettings { clients_bytes: bytes, watch_bytes: bytes, share_bytes: share_mib * MIB }
    }

    #[test]
    fn only_a_setting_raises_the_limits_of_one_request() {
        assert_eq!(settings(None, 512).max_list_bytes(), 48 * MIB);
        assert_eq!(settings(Some(512), 512).max_list_bytes(), 384 * MIB);
        assert_eq!(settings(None, 512).max_event_bytes_per_entry(), 256 * MIB);
        assert_eq!(settings(Some(512), 512).max_event_bytes_per_entry(), 512 * MIB);
    }

    #[test]
    fn advice_lowers_no_budget_and_has_an_effect() {
        let more_memory =
            "give the node more memory, and set Limits.ClientsBytes to an eighth of it";
        for (setting, share, advice) in [
            (None, 512, "set Limits.ClientsBytes to 536870912, the node's present budget"),
            (Some(128), 512, "raise Limits.ClientsBytes to 536870912"),
            (None, 64, more_memory),
            (Some(512), 512, more_memory),
        ] {
            assert_eq!(settings(setting, share).advice_for_large_reply(), advice);
        }
        assert_eq!(settings(None, 64).advice_for_watches(), "give the node more memory");
        assert_eq!(
            settings(Some(1), 64).advice_for_watches(),
            "raise ZooKeeper.WatchBytes to 67108864"
        );
        assert!(settings(None, 512).advice_for_watches().contains("WatchBytes to 536870912"));
    }
}
