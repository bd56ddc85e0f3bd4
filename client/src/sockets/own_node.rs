//! Leads a client back to the only node at which its local token is valid.
//!
//! That node is the first endpoint. The client leaves it like any node that is slow or has no
//! leader, because most requests work elsewhere. If another node then denies a request, this says
//! nothing about the client's permissions.

use zabkeeper_tree::api::{Refusal, RequestResult, Response, SessionError};

const OWN_ENDPOINT: usize = 0;

/// Whether the client returns to its own node after a denial elsewhere.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum OwnNode {
    /// The client has no token, or the node has stopped or is full.
    Unusable,
    Usable,
    /// The client ends its session, which also expires without the node.
    NotNeeded,
}

impl OwnNode {
    pub(super) fn on_token_sent(&mut self, endpoint: usize) {
        if endpoint == OWN_ENDPOINT && *self == Self::Unusable {
            *self = Self::Usable;
        }
    }

    /// Handles a failure for which waiting is no remedy.
    pub(super) fn on_failure(&mut self, endpoint: usize) {
        if endpoint == OWN_ENDPOINT && *self == Self::Usable {
            *self = Self::Unusable;
        }
    }

    /// Replaces another node's denial with a refusal after which the client tries the next endpoint.
    pub(super) fn on_result(
        &mut self,
        endpoint: usize,
        result: RequestResult<Response>,
    ) -> RequestResult<Response> {
        match result {
            RequestResult::Refused(Refusal::NoSpace | Refusal::Full) => {
                self.on_failure(endpoint);
                result
            }
            RequestResult::Refused(Refusal::PermissionDenied)
            | RequestResult::Done {
                response: Response::Session(Err(SessionError::Denied)), ..
            } if endpoint != OWN_ENDPOINT && *self == Self::Usable => {
                RequestResult::Refused(Refusal::TimedOut)
            }
            result => result,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::net::connector::Connector;
    use crate::sockets::tests::serve_with;
    use crate::{Client, ClientError, Operations, Options};
    use std::net::TcpListener;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering};
    use std::thread;
    use std::time::Duration;
    use zabkeeper_core::types::{Revision, SessionId};
    use zabkeeper_tree::api::{
        AccessResponse, Attachment, Authentication, Command, Op, SessionCommand, Token,
    };

    const DENIED: RequestResult<Response> = RequestResult::Refused(Refusal::PermissionDenied);
    const SESSION_GONE: Response = Response::Session(Err(SessionError::Gone));

    fn done(response: Response) -> RequestResult<Response> {
        RequestResult::Done { revision: Revision::new(1), response }
    }

    /// Starts a node that accepts every token, and answers writes with `respond`.
    fn start_node(
        respond: impl Fn() -> Option<RequestResult<Response>> + Send + Sync + 'static,
    ) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let respond = Arc::new(move |op: &Op| match op {
            Op::Write(_) => respond(),
            _ => {
                let accepted = AccessResponse::Authenticated(Authentication::default());
                Some(done(Response::Access(Box::new(accepted))))
            }
        });
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let respond = Arc::clone(&respond);
                thread::spawn(move || serve_with(stream, &*respond));
            }
        });
        address
    }

    /// Starts two nodes. The first gives the answer `at_first` until the second has been asked.
    fn start_nodes(
        at_first: Option<RequestResult<Response>>,
        later: RequestResult<Response>,
        of_other: RequestResult<Response>,
    ) -> [String; 2] {
        let was_other_asked = Arc::new(AtomicBool::new(false));
        let flag = Arc::clone(&was_other_asked);
        let own = start_node(move || {
            if flag.load(Ordering::SeqCst) { Some(later.clone()) } else { at_first.clone() }
        });
        let other = start_node(move || {
            was_other_asked.store(true, Ordering::SeqCst);
            Some(of_other.clone())
        });
        [own, other]
    }

    fn end_session(endpoints: [String; 2], has_token: bool) -> Result<Response, ClientError> {
        let token = has_token.then(|| Token::new([1; 32]));
        let options = Options::from_endpoints(endpoints.to_vec())
            .in_order()
            .timeout(Duration::from_secs(50))
            .connector(Connector::default().with_local_token(move || token));
        let attachment = Attachment { session: SessionId::new(1), since: Revision::new(1) };
        let end = Op::Write(Command::Session(SessionCommand::End(attachment)));
        Client::open(options)?.execute(end).map(|completion| completion.response)
    }

    fn no_leader() -> Option<RequestResult<Response>> {
        Some(RequestResult::Refused(Refusal::NoLeader))
    }

    #[test]
    fn client_returns_to_its_own_node_after_a_denial_elsewhere() {
        for at_first in [None, no_leader()] {
            for denial in [DENIED, done(Response::Session(Err(SessionError::Denied)))] {
                let nodes = start_nodes(at_first.clone(), done(SESSION_GONE), denial);
                assert_eq!(end_session(nodes, true), Ok(SESSION_GONE));
            }
        }
    }

    #[test]
    fn denial_is_final_without_a_token() {
        let nodes = start_nodes(no_leader(), done(SESSION_GONE), DENIED);
        assert_eq!(end_session(nodes, false), Err(ClientError::PermissionDenied));
    }

    #[test]
    fn denial_of_the_own_node_is_final() {
        let nodes = start_nodes(no_leader(), DENIED, DENIED);
        assert_eq!(end_session(nodes, true), Err(ClientError::PermissionDenied));
    }

    #[test]
    fn denial_is_final_once_the_own_node_has_stopped() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let own = listener.local_addr().unwrap().to_string();
        thread::spawn(move || listener.incoming().for_each(drop));
        let nodes = [own, start_node(|| Some(DENIED))];
        assert_eq!(end_session(nodes, true), Err(ClientError::PermissionDenied));
    }

    #[test]
    fn denial_is_final_if_the_own_node_is_full() {
        for reason in [Refusal::NoSpace, Refusal::Full] {
            let nodes =
                start_nodes(Some(RequestResult::Refused(reason)), done(SESSION_GONE), DENIED);
            assert_eq!(end_session(nodes, true), Err(ClientError::PermissionDenied));
        }
    }

    #[test]
    fn denial_is_final_once_the_session_is_being_ended() {
        let options = Options::from_endpoints(vec![start_node(|| None)]);
        let mut client = Client::open(options).unwrap();
        client.submit_end_session(Duration::ZERO);
        let own_node = &mut client.sockets.own_node;
        own_node.on_failure(OWN_ENDPOINT);
        own_node.on_token_sent(OWN_ENDPOINT);
        assert_eq!(own_node.on_result(1, DENIED), DENIED);
    }
}
