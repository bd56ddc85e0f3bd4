//! A client for server-sent events.

use super::failover::new_agent;
use serde_json::Value;
use std::io::{BufRead, BufReader, Lines};
use ureq::BodyReader;
use ureq::http::HeaderMap;

#[derive(Clone, PartialEq, Debug, Default)]
pub(crate) struct Event {
    pub(super) name: String,
    pub(super) id: Option<String>,
    pub(crate) data: Value,
}

impl Event {
    /// The name, followed by the key and the value if there are any.
    pub(super) fn summary(&self) -> String {
        let words = ["event", "key", "value"].map(|field| self.data[field].as_str());
        words.into_iter().flatten().collect::<Vec<_>>().join(" ").trim_end().to_owned()
    }
}

pub(crate) struct EventReader {
    pub(super) headers: HeaderMap,
    /// The id that a browser would send when it reconnects.
    pub(super) last_id: Option<String>,
    lines: Lines<BufReader<BodyReader<'static>>>,
}

impl EventReader {
    /// `target` is the part of the URL after `/v1/kv/`. Fails with the status and the error's code.
    pub(super) fn try_open(
        addr: &str,
        target: &str,
        last_id: Option<&str>,
    ) -> Result<Self, (u16, String)> {
        let mut request = new_agent().get(format!("http://{addr}/v1/kv/{target}"));
        if let Some(id) = last_id {
            request = request.header("Last-Event-ID", id);
        }
        let (head, body) = request.call().unwrap().into_parts();
        if head.status != 200 {
            let error: Value = serde_json::from_reader(body.into_reader()).unwrap();
            return Err((head.status.as_u16(), error["code"].as_str().unwrap().to_owned()));
        }
        let lines = BufReader::new(body.into_reader()).lines();
        Ok(Self { headers: head.headers, last_id: None, lines })
    }

    #[track_caller]
    pub(crate) fn open(addr: &str, target: &str, last_id: Option<&str>) -> Self {
        Self::try_open(addr, target, last_id).unwrap()
    }

    /// The next event, or `None` at the end of the stream. Discards an incomplete event.
    pub(crate) fn next_event(&mut self) -> Option<Event> {
        let mut event = Event::default();
        let mut data = String::new();
        loop {
            let line = self.lines.next()?.ok()?;
            match line.split_once(": ") {
                Some(("event", name)) => event.name = name.to_owned(),
                Some(("id", id)) => event.id = Some(id.to_owned()),
                Some(("data", text)) => data = text.to_owned(),
                _ if !line.is_empty() => {}
                _ => {
                    self.last_id = event.id.clone().or(self.last_id.take());
                    if !data.is_empty() {
                        event.data = serde_json::from_str(&data).unwrap();
                        assert_eq!(event.data["event"], event.name);
                        return Some(event);
                    }
                    event = Event::default();
                }
            }
        }
    }

    /// The next events that do not only report progress.
    pub(super) fn take(&mut self, count: usize) -> Vec<Event> {
        let events = std::iter::from_fn(|| self.next_event());
        let events: Vec<_> = events.filter(|event| event.name != "upto").take(count).collect();
        assert_eq!(events.len(), count, "the stream has ended after {events:?}");
        events
    }

    #[track_caller]
    pub(super) fn expect(&mut self, summaries: &[&str]) -> Vec<Event> {
        let events = self.take(summaries.len());
        assert_eq!(events.iter().map(Event::summary).collect::<Vec<_>>(), summaries);
        events
    }

    pub(super) fn wait_for_comment(&mut self) {
        assert!(self.lines.any(|line| line.unwrap().starts_with(':')), "the stream has ended");
    }
}
