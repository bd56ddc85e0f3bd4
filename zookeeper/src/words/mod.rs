//! The four-letter words, with which monitoring agents query a server.
//!
//! [`render`] formats the facts that a [`WordSource`] provides. The agents parse the replies line
//! by line, so their keys, order and spacing are ZooKeeper's.

mod figures;
mod lists;
mod source;
mod summaries;
mod whitelist;

pub use figures::{Durations, Figure, MonitorReport, TypedFigures, flatten};
pub use source::{
    Client, ClientSession, Environment, FollowerCounts, Latency, Mode, Resources, Settings,
    Summary, WordSource,
};
pub use summaries::{Figures, all_figures, monitor_figures};
pub use whitelist::{UnknownWord, Whitelist};

use std::fmt::{self, Write};
use whitelist::Word;

/// What ZooKeeper answers while it has no quorum.
pub const NOT_SERVING: &str = "This ZooKeeper instance is not currently serving requests\n";

/// What operators use in place of the words that are not implemented.
pub(crate) const ALTERNATIVES: &str =
    "`zabkeeper top` shows requests and watches, and `zabkeeper du` shows sizes";

pub(crate) fn is_implemented(word: &str) -> bool {
    Word::parse(word.as_bytes()).is_some()
}

/// The reply to a four-letter word.
pub fn render(word: [u8; 4], whitelist: &Whitelist, source: &impl WordSource) -> String {
    let known = match find_allowed(word, whitelist) {
        Ok(known) => known,
        Err(refusal) => return refusal,
    };
    let mut out = String::new();
    // Writing to a string cannot fail.
    let _ = write_reply(known, source, &mut out);
    out
}

/// The reply of a node that has not started yet.
pub fn render_not_serving(word: [u8; 4], whitelist: &Whitelist) -> String {
    match find_allowed(word, whitelist) {
        Ok(known) => reply_without_state(known).to_owned(),
        Err(refusal) => refusal,
    }
}

/// Like [`render_not_serving`], for a node that must stop a rollout. It does not answer `imok`.
pub fn render_not_ready(word: [u8; 4], whitelist: &Whitelist) -> String {
    match find_allowed(word, whitelist) {
        Ok(Word::Ruok) => NOT_SERVING.to_owned(),
        _ => render_not_serving(word, whitelist),
    }
}

fn find_allowed(word: [u8; 4], whitelist: &Whitelist) -> Result<Word, String> {
    let name = word.escape_ascii();
    match Word::parse(&word) {
        Some(known) if whitelist.contains(known) => Ok(known),
        Some(_) => Err(format!("{name} is not executed because it is not in the whitelist.\n")),
        None => Err(format!(
            "{name} is not executed because Zabkeeper does not implement it. {ALTERNATIVES}.\n"
        )),
    }
}

const fn reply_without_state(word: Word) -> &'static str {
    match word {
        Word::Ruok => "imok",
        Word::Isro => "null",
        _ => NOT_SERVING,
    }
}

fn write_reply(word: Word, source: &impl WordSource, out: &mut String) -> fmt::Result {
    match (word, source.summary()) {
        (Word::Envi, _) => summaries::write_environment(source, out),
        (Word::Isro, None) if source.is_read_only() => out.write_str("ro"),
        (Word::Ruok, _) | (_, None) => out.write_str(reply_without_state(word)),
        // A client in read-only mode sends this word to find a server at which it can write.
        (Word::Isro, Some(_)) if source.refuses_writes() => out.write_str("ro"),
        (Word::Isro, Some(_)) => out.write_str("rw"),
        (Word::Srvr, Some(summary)) => {
            summaries::write_version(source, out)?;
            summaries::write_server(&summary, out)
        }
        (Word::Stat, Some(summary)) => {
            summaries::write_version(source, out)?;
            lists::write_clients(source, out)?;
            summaries::write_server(&summary, out)
        }
        (Word::Mntr, Some(summary)) => summaries::write_monitor(source, &summary, out),
        (Word::Conf, Some(summary)) => summaries::write_settings(source, summary.mode, out),
        (Word::Wchs, Some(summary)) => summaries::write_watches(&summary, out),
        (Word::Cons, Some(_)) => lists::write_connections(source, out),
        (Word::Dump, Some(summary)) => lists::write_dump(source, &summary, out),
    }
}

#[cfg(test)]
mod tests;
