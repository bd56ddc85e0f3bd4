//! Output stream that never blocks its writers, even if nobody reads the output. If its buffer is
//! full, it drops new lines, and later reports their number.

use std::io::{self, Write};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use std::{mem, thread};
use zabkeeper_runtime_mio::metrics::Metrics;

const BUFFER_BYTES: usize = 1 << 20;

/// Accepts lines without blocking. Clones write to the same stream.
#[derive(Clone, Debug)]
pub(crate) struct NonblockingWriter {
    shared: Arc<SharedBuffer>,
}

#[derive(Debug, Default)]
struct SharedBuffer {
    state: Mutex<BufferState>,
    data_available: Condvar,
    buffer_drained: Condvar,
}

#[derive(Debug, Default)]
struct BufferState {
    pending: Vec<u8>,
    /// True while the output thread writes bytes that it has taken from the buffer.
    is_writing: bool,
    /// The number of dropped lines that the output has not reported yet.
    dropped_lines: usize,
    /// The metrics in which dropped lines are counted.
    metrics: Option<Arc<Metrics>>,
}

impl NonblockingWriter {
    /// Starts the output thread. It is never joined, because a write to a full pipe may block
    /// forever.
    pub(crate) fn new(name: &str, out: impl Write + Send + 'static) -> io::Result<Self> {
        let shared = Arc::new(SharedBuffer::default());
        let thread_shared = Arc::clone(&shared);
        thread::Builder::new()
            .name(name.to_owned())
            .spawn(move || thread_shared.write_loop(out))?;
        Ok(Self { shared })
    }

    /// Appends complete lines to the buffer, or drops them if the buffer is full.
    pub(crate) fn write_lines(&self, lines: &[u8]) {
        let mut state = self.shared.lock();
        if state.pending.len() + lines.len() > BUFFER_BYTES {
            return state.record_dropped(lines);
        }
        state.pending.extend_from_slice(lines);
        drop(state);
        self.shared.data_available.notify_one();
    }

    /// Sets the metrics in which dropped lines are counted.
    pub(crate) fn set_metrics(&self, metrics: Arc<Metrics>) {
        self.shared.lock().metrics = Some(metrics);
    }

    /// Waits until everything is written. Returns false if this takes longer than `timeout`.
    pub(crate) fn flush(&self, timeout: Duration) -> bool {
        let deadline = Instant::now() + timeout;
        let mut state = self.shared.lock();
        while !state.pending.is_empty() || state.is_writing {
            let remaining = deadline.saturating_duration_since(Instant::now());
            if remaining.is_zero() {
                return false;
            }
            let waited = self.shared.buffer_drained.wait_timeout(state, remaining);
            state = waited.unwrap_or_else(PoisonError::into_inner).0;
        }
        true
    }
}

/// Each call of `write` gets complete lines, because the logger never splits a log message.
impl Write for NonblockingWriter {
    fn write(&mut self, lines: &[u8]) -> io::Result<usize> {
        self.write_lines(lines);
        Ok(lines.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl BufferState {
    fn record_dropped(&mut self, lines: &[u8]) {
        let lost = count_lines(lines);
        self.dropped_lines += lost;
        if let Some(metrics) = &self.metrics {
            metrics.record_dropped_log_lines(lost as u64);
        }
    }
}

impl SharedBuffer {
    fn lock(&self) -> MutexGuard<'_, BufferState> {
        // A panic cannot leave the state inconsistent, so a poisoned lock is safe to use.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn write_loop(&self, mut out: impl Write) {
        let mut lines = Vec::new();
        let mut state = self.lock();
        loop {
            while state.pending.is_empty() {
                state.is_writing = false;
                self.buffer_drained.notify_all();
                state = self.data_available.wait(state).unwrap_or_else(PoisonError::into_inner);
            }
            state.is_writing = true;
            mem::swap(&mut state.pending, &mut lines);
            drop(state);
            let written = out.write_all(&lines).and_then(|()| out.flush());
            state = self.lock();
            match written {
                Ok(()) => self.append_drop_notice(&mut state),
                Err(_) => state.record_dropped(&lines),
            }
            lines.clear();
        }
    }

    /// If lines were dropped, appends a line with their number to the buffer.
    fn append_drop_notice(&self, state: &mut BufferState) {
        let dropped_lines = mem::take(&mut state.dropped_lines);
        if dropped_lines > 0 {
            let text =
                format!("({dropped_lines} lines were dropped here: nobody took them in time)\n");
            state.pending.extend_from_slice(text.as_bytes());
        }
    }
}

fn count_lines(lines: &[u8]) -> usize {
    lines.iter().filter(|byte| **byte == b'\n').count().max(1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{BufRead, BufReader};
    use zabkeeper_runtime_mio::metrics::Counter;

    #[test]
    fn a_slow_reader_blocks_nothing_and_lost_lines_are_counted() {
        let (reader, writer) = io::pipe().unwrap();
        let output = NonblockingWriter::new("test", writer).unwrap();
        let metrics = Arc::new(Metrics::default());
        output.set_metrics(Arc::clone(&metrics));
        let line = [&[b'x'; 1023][..], b"\n"].concat();
        // Write more bytes than the pipe and the buffer can hold together.
        for _ in 0..3000 {
            output.write_lines(&line);
        }
        assert!(!output.flush(Duration::from_millis(20)), "the pipe is full");
        let mut lines = BufReader::new(reader).lines().map(Result::unwrap);
        let mut read = 0;
        let notice = lines
            .find(|line| {
                read += usize::from(line.starts_with('x'));
                line.starts_with('(')
            })
            .unwrap();
        assert_eq!(
            notice,
            format!("({} lines were dropped here: nobody took them in time)", 3000 - read)
        );
        assert_eq!(metrics.count(Counter::LogDropped), 3000 - read as u64);
        output.write_lines(b"again\n");
        assert_eq!(lines.next().unwrap(), "again");
        assert!(output.flush(Duration::from_secs(30)));
    }
}
