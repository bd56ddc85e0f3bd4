//! The client port of an embedded node. It answers requests for the status and those of operators,
//! which joining nodes and changes of addresses need too.

use crate::engine::context::Context;
use crate::engine::frontend::AppContext;
use crate::engine::monitoring::details::status_details;
use crate::engine::operator;
use crate::engine::operator_conn::{OperatorConn, add_connection};
use crate::engine::port_handler::PortHandler;
use crate::engine::ports::Port;
use crate::tls::{Established, unix_time};
use mio::Interest;
use mio::event::Event as PollEvent;
use mio::net::TcpStream;
use std::cell::RefCell;
use std::collections::VecDeque;
use std::net::{IpAddr, SocketAddr};
use zabkeeper_core::replica::Replica;
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::types::{ConnId, Instant};
use zabkeeper_core::zab::Event;
use zabkeeper_tree::api::{Op, RequestResult, Response, VerifiedIdentity};

#[derive(Default)]
pub(super) struct OperatorPort {
    clients: VecDeque<Client>,
    last_id: u64,
}

struct Client {
    id: ConnId,
    from: IpAddr,
    conn: OperatorConn,
    is_readable: bool,
    /// The generation of the credentials that have verified its certificate, and its expiry.
    certificate: Option<(u64, u64)>,
}

impl OperatorPort {
    pub(super) fn close_oldest(&mut self) -> bool {
        self.clients.pop_front().is_some()
    }

    /// `None` if the socket cannot be watched. The client then finds its connection closed.
    fn register(&mut self, cx: &Context, stream: &mut TcpStream) -> Option<ConnId> {
        self.last_id += 1;
        let id = ConnId::new(self.last_id);
        let _ = stream.set_nodelay(true);
        cx.registry().register(stream, Port::Requests.token(id), Interest::READABLE).ok()?;
        Some(id)
    }

    fn add(
        &mut self,
        id: ConnId,
        from: SocketAddr,
        conn: OperatorConn,
        certificate: Option<(u64, u64)>,
    ) {
        add_connection(
            &mut self.clients,
            Client { id, from: from.ip(), conn, is_readable: true, certificate },
        );
    }
}

impl<A: Application + 'static> PortHandler<Replica<A>> for OperatorPort {
    fn accept(&mut self, cx: &mut AppContext<A>, _: Port, mut stream: TcpStream, from: SocketAddr) {
        if let Some(id) = self.register(cx, &mut stream) {
            self.add(id, from, OperatorConn::plain(stream), None);
        }
    }

    fn accept_tls(&mut self, cx: &mut AppContext<A>, mut established: Established) {
        let (session, from) = (&established.session, established.addr);
        let certificate = session.expires_at.map(|expires_at| (session.generation, expires_at));
        let is_allowed =
            |it: &VerifiedIdentity| matches!(it, VerifiedIdentity::Node | VerifiedIdentity::Admin);
        if let Some(id) = self.register(cx, &mut established.stream)
            && let Some(conn) = OperatorConn::with_tls(established, is_allowed)
        {
            self.add(id, from, conn, certificate);
        }
    }

    /// A client whose certificate is still trusted simply connects again.
    fn on_tls_check(&mut self, cx: &mut AppContext<A>) {
        let (current, now) = (cx.tls.as_ref().map(|tls| tls.generation()), unix_time());
        let is_valid = |(generation, expires_at)| Some(generation) == current && now <= expires_at;
        self.clients.retain(|client| client.certificate.is_none_or(is_valid));
    }

    fn on_ready(&mut self, _: &mut AppContext<A>, id: ConnId, _: &PollEvent) {
        self.clients.iter_mut().for_each(|client| client.is_readable |= client.id == id);
    }

    fn begin_iteration(&mut self, _: &mut AppContext<A>) {}

    fn read(&mut self, cx: &mut AppContext<A>) -> bool {
        if !self.clients.iter().any(|client| client.is_readable) {
            return false;
        }
        let (tls, cx) = (cx.tls.clone(), RefCell::new(cx));
        self.clients.retain_mut(|client| {
            if !client.is_readable {
                return true;
            }
            let details = || status_details(*cx.borrow());
            let served = client
                .conn
                .serve(tls.as_ref(), details, |op| execute(*cx.borrow_mut(), client.from, op));
            served.map(|has_read| client.is_readable = has_read).is_ok()
        });
        false
    }

    /// Replies are sent immediately, so there is nothing left to write.
    fn write(&mut self, _: &mut AppContext<A>) {}

    fn has_pending_work(&self, _: &AppContext<A>) -> bool {
        self.clients.iter().any(|client| client.is_readable)
    }

    /// Idle connections stay until newer ones displace them.
    fn sweep_timeouts(&mut self, _: &mut AppContext<A>) {}

    fn next_sweep_at(&self, _: Instant) -> Option<Instant> {
        None
    }
}

fn execute(cx: &mut Context, from: IpAddr, op: Op) -> RequestResult<Response> {
    match op {
        Op::Status => {}
        Op::Operator(request) => match operator::check(cx, *request) {
            Ok(None) => {}
            Ok(Some(request)) => {
                operator::log_request(&format!("a client from {from}"), &request);
                cx.pending_events.push_back(Event::Administer(request));
            }
            Err(result) => return *result,
        },
        _ => {
            return RequestResult::Invalid(format!(
                "this node runs the application {}, and has no keys, sessions or users; use \
                 `status`, `member` or `leader`",
                cx.replica.node().ensemble().latest().application().unwrap_or("of a program")
            ));
        }
    }
    let status = cx.status();
    RequestResult::Done { revision: status.revision, response: Response::Status(Box::new(status)) }
}
