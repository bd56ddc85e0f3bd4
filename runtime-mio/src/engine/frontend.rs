//! The interface between the event loop and the clients of an application.

use super::context::Context;
use super::port_handler::PortHandler;
use super::ports::Port;
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::replica::{ClientOutput, ClientRequest, Replica};
use zabkeeper_core::types::RequestId;

pub type AppContext<A> = Context<Replica<A>>;

/// Serves the client ports, supplies the node with requests, and takes their results. The methods
/// are in the order in which an iteration of the event loop calls them.
pub trait Frontend<A: Application + 'static> {
    /// True if the application is a user's. It then gets large stacks and a thread for its jobs, and
    /// a panic is not taken for a bug in the node.
    const RUNS_USER_CODE: bool = false;

    /// The handler of the client ports.
    fn ports(&mut self) -> &mut dyn PortHandler<Replica<A>>;

    /// Takes what other threads have sent. Called when one of them has woken the loop.
    fn process_inbox(&mut self, cx: &mut AppContext<A>);

    /// True if reading from clients may take long, so that due timers should run first.
    fn has_unread_requests(&self) -> bool {
        false
    }

    /// True if even the messages to peers should be sent first.
    fn has_large_read_backlog(&self) -> bool {
        false
    }

    /// False while new connections to this port must wait.
    fn is_accepting(&self, _: Port) -> bool {
        true
    }

    /// Frees a file descriptor for a peer. Returns false if no client is connected.
    fn evict_client(&mut self, cx: &mut AppContext<A>) -> bool;

    /// Tells the replica whose clients have shown a sign of life.
    fn report_keepalives(&mut self, _: &mut AppContext<A>) {}

    /// The requests that the node should forget, because their clients no longer wait.
    fn take_cancelled_requests(&mut self) -> Vec<RequestId> {
        Vec::new()
    }

    /// The requests of this iteration. Each gets one reply, unless the loop ends first.
    fn take_requests(&mut self) -> Vec<ClientRequest<A::Query>>;

    /// `effects` are those of the step. The replica has already completed that step.
    fn on_output(&mut self, replica: &Replica<A>, output: ClientOutput<A>, effects: &[A::Effect]);

    /// Passes results and the node's state to other threads, before the client ports are written.
    fn publish(&mut self, cx: &mut AppContext<A>);

    fn end_iteration(&mut self, cx: &mut AppContext<A>);

    /// Refuses all further requests.
    fn begin_shutdown(&mut self);

    /// True if every request is answered, and every reply is completely sent.
    fn is_drained(&self) -> bool;

    /// True if a client may send a request at any moment, whose refusal it should get.
    fn has_connections(&self) -> bool {
        false
    }
}
