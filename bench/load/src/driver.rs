//! The interface between the generator and the system under load.

/// The operation of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Op {
    /// Creates a key, or sets its value if it exists.
    Create,
    /// Creates a group of keys and their parent in one transaction, unless they exist. The number
    /// in the request is that of the group.
    CreateGroup,
    /// Sets the value of an existing key.
    Write,
    /// Reads the value of a key.
    Read,
    /// Lists the children of a key's parent.
    List,
    /// Sets ten keys in one transaction.
    Multi,
    /// Creates an additional key, which must not exist.
    Insert,
    /// Deletes a key that [`Op::Insert`] has created.
    Delete,
    /// Sets the key that all connections watch. The request is complete when each of them has
    /// received the event. Only one such request is in progress at a time.
    WatchedWrite,
    /// Keeps the connection's session alive.
    Ping,
    /// Ends the session and its connection. A running load then connects again. The latency includes
    /// the time to connect and to open the session.
    CloseSession,
}

impl Op {
    /// True if the request changes nothing.
    pub fn is_read(self) -> bool {
        matches!(self, Self::Read | Self::List | Self::Ping)
    }
}

/// The result of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestOutcome {
    /// The request succeeded. If it was a read, it returned the value.
    Success,
    /// The request was not executed: there is no leader, or the node is busy or stopping.
    Refused,
    /// The node does not know whether the request was executed.
    Unknown,
    /// The command was rejected without effect. A correct load generator never causes this.
    Rejected,
    /// A read did not return a value, although the key had been written.
    Missing,
    /// The node could not understand the request, or the driver could not understand the answer.
    Invalid,
    /// The connection was closed, or there was no answer in time.
    Lost,
}

/// A message from the server, as the driver has understood it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServerMessage {
    /// The server is ready for requests on this connection.
    Ready,
    /// The request in this slot was answered.
    Reply(u32, RequestOutcome),
    /// The watched key has changed.
    WatchEvent,
}

/// The reason why a connection can no longer be used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConnError {
    /// The server closed or rejected the connection. The engine then connects to the next server.
    Closed,
    /// The server has sent data that does not match the driver's protocol. The text describes the
    /// problem. The load then ends with an error.
    ProtocolViolation(String),
    /// The server has rejected a request that prepares the connection for the load. The text
    /// describes the problem. The load then ends with an error.
    SetupRejected(String),
}

impl ConnError {
    pub(crate) fn violation(reason: impl ToString) -> Self {
        Self::ProtocolViolation(reason.to_string())
    }
}

/// The client's side of the protocol on one connection, without the socket. Its methods append
/// outgoing data to `out`. Each connection has its own clone of the driver.
pub trait Driver: Clone {
    /// Sends the first data on a connection. Returns true if requests can follow immediately, and
    /// false if they must wait for [`ServerMessage::Ready`].
    fn start_handshake(&mut self, _out: &mut Vec<u8>) -> bool {
        true
    }

    /// Sends a request. `slot` identifies the request until its answer arrives. Slots are numbered
    /// from 0, and no two unanswered requests have the same slot.
    fn encode_request(&mut self, slot: u32, op: Op, key: u32, out: &mut Vec<u8>);

    /// Processes the complete messages at the start of `input`. Reports their meaning to
    /// `on_message`, and returns their total size in bytes.
    fn receive(
        &mut self,
        input: &[u8],
        out: &mut Vec<u8>,
        on_message: &mut impl FnMut(ServerMessage),
    ) -> Result<usize, ConnError>;

    /// True if the server's flow control allows another request now. If not, the engine calls this
    /// method again after it has received data.
    fn has_send_window(&self) -> bool {
        true
    }

    /// True if the connection has a session, which [`Op::CloseSession`] ends.
    fn has_session(&self) -> bool {
        false
    }
}

/// Generates the same random numbers in every run (xorshift*).
#[derive(Clone, Copy, Debug)]
pub(crate) struct XorShiftRng(u64);

impl XorShiftRng {
    pub(crate) fn new() -> Self {
        Self(0x9e37_79b9_7f4a_7c15)
    }

    /// Returns a number below `bound`, or 0 if `bound` is 0.
    pub(crate) fn below(&mut self, bound: u32) -> u32 {
        self.0 ^= self.0 >> 12;
        self.0 ^= self.0 << 25;
        self.0 ^= self.0 >> 27;
        let number = self.0.wrapping_mul(0x2545_f491_4f6c_dd1d) >> 32;
        // The result is below `bound`, so it has at most 32 bits.
        u32::try_from((number * u64::from(bound)) >> 32).unwrap_or(0)
    }
}
