//! Tells a client about every change of the queue, whichever node has proposed it.

use super::machine::{Event, Queue};
use std::io;
use tokio::io::{AsyncWrite, AsyncWriteExt};
use zabkeeper_runtime_mio::embedded::{NodeHandle, NodeState};

/// A slow client delays only this task, because the events wait in the state.
pub(super) async fn send_events(
    node: &NodeHandle<Queue>,
    client: &mut (impl AsyncWrite + Unpin),
) -> io::Result<()> {
    let mut seen = node.read(|queue| queue.event_count).await.map_err(io::Error::other)?;
    client.write_all(b"subscribed\n").await?;
    let mut state = NodeState::default();
    loop {
        // The read comes after the wake-up, so a command between the two causes the next one.
        state = node.changed(state).await.map_err(io::Error::other)?;
        let events = node.read_local(move |queue| queue.events_after(seen));
        let Some(events) = events.await.map_err(io::Error::other)? else {
            return client.write_all(b"too slow: some events are lost\n").await;
        };
        seen += events.len() as u64;
        let lines: String = events.into_iter().map(format_event).collect();
        client.write_all(lines.as_bytes()).await?;
    }
}

fn format_event(event: Event) -> String {
    match event {
        Event::Pushed(id) => format!("pushed {id}\n"),
        Event::Taken(id) => format!("taken {id}\n"),
        Event::Finished(id) => format!("finished {id}\n"),
        Event::Expired(id) => format!("expired {id}\n"),
    }
}
