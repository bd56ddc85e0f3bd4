//! Programs as they were written for releases 0.1.0 and 0.2.0.

use crate::sockets::tests::serve_response;
use crate::store::{Answer, Command, Lasts, Op, Path, Query, Stat};
use crate::words::{ReadLevel, Revision};
use crate::{
    Calls, Client, ClientError, ClientOptions, Completion, Done, Hook, Shared, Traced, api, kv,
};
use std::net::TcpListener;
use std::pin::pin;
use std::sync::mpsc::channel;
use std::task::{Context, Poll, Waker};
use std::thread;

const REVISION: Revision = Revision::new(1);

fn read_root() -> Op {
    Op::Read { query: Query::Get { path: Path::root() }, level: ReadLevel::Linearizable }
}

fn missing_key() -> Done {
    Done { revision: REVISION, answer: Answer::Node(None) }
}

/// Starts a simulated node without keys, and returns options for its clients.
fn start_fake_node() -> ClientOptions {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let options = ClientOptions::new(vec![listener.local_addr().unwrap().to_string()]);
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            serve_response(stream, &api::Response::KeyValue(None));
        }
    });
    options
}

/// Records its operations.
#[derive(Default)]
struct CallOnlyMock(Vec<Op>);

impl Calls for CallOnlyMock {
    fn call(&mut self, op: Op) -> Result<Done, ClientError> {
        self.0.push(op.clone());
        match op {
            Op::Write(Command::Set { .. }) => {
                Ok(Done { revision: REVISION, answer: Answer::Written(Ok(Stat::default())) })
            }
            Op::Read { .. } => Ok(missing_key()),
            _ => Err(ClientError::Unknown),
        }
    }
}

struct ExecuteOnlyMock;

impl Calls for ExecuteOnlyMock {
    fn execute(&mut self, _: api::Op) -> Result<Completion, ClientError> {
        Ok(missing_key().into())
    }
}

#[test]
fn a_mock_that_implements_only_call_receives_all_operations() {
    let mut mock = CallOnlyMock::default();
    let client: &mut dyn Calls = &mut mock;
    let value = || b"v".as_slice().into();
    assert_eq!(client.get(&Path::root(), ReadLevel::Linearizable).unwrap().answer, None);
    assert_eq!(client.set(&Path::root(), value()).unwrap().revision, REVISION);
    assert_eq!(client.create(&Path::root(), value(), Lasts::default()), Err(ClientError::Unknown));
    let set = Op::Write(Command::Set { path: Path::root(), value: value() });
    assert_eq!(mock.0[..2], [read_root(), set]);
    assert!(matches!(mock.0[2..], [Op::Write(Command::Transact(_))]));
}

#[test]
fn a_mock_that_implements_only_call_refuses_newer_operations() {
    let mut mock = CallOnlyMock::default();
    let result = mock.execute(api::Op::Operator(Box::new(api::OperatorRequest::Identify)));
    assert!(matches!(result, Err(ClientError::Invalid(_))), "{result:?}");
    assert_eq!(mock.0, []);
}

#[test]
fn a_wrapper_that_implements_only_call_can_wrap_any_client() {
    struct Wrapper<C>(C);
    impl<C: Calls> Calls for Wrapper<C> {
        fn call(&mut self, op: Op) -> Result<Done, ClientError> {
            self.0.call(op)
        }
    }
    let read = Wrapper(Wrapper(ExecuteOnlyMock)).get(&Path::root(), ReadLevel::Linearizable);
    assert_eq!(read.unwrap().answer, None);
}

#[test]
fn a_client_that_implements_neither_method_fails_without_recursion() {
    struct EmptyMock;
    impl Calls for EmptyMock {}
    for error in [EmptyMock.status().unwrap_err(), EmptyMock.call(read_root()).unwrap_err()] {
        assert!(error.to_string().contains("lacks `Operations::execute`"), "{error}");
    }
}

#[test]
fn the_old_hook_receives_the_events_of_a_request() {
    let (sender, events) = channel();
    let hook = Hook::new(move |event| {
        let name = match event {
            Traced::Begun { op, .. } if *op == read_root() => "begun",
            Traced::Connected { .. } => "connected",
            Traced::Ended { outcome, .. } if *outcome == Ok(missing_key()) => "ended",
            // A busy machine can cause retries.
            _ => return,
        };
        sender.send(name).unwrap();
    });
    let options = ClientOptions { hook: Some(hook), ..start_fake_node() };
    assert_eq!(Client::connect(options).unwrap().call(read_root()), Ok(missing_key()));
    let mut events: Vec<_> = events.try_iter().collect();
    events.dedup();
    assert_eq!(events, ["begun", "connected", "ended"]);
}

#[test]
fn collect_returns_the_result_of_each_submitted_operation() {
    let mut client = Client::connect(start_fake_node()).unwrap();
    let request_ids = [(); 2].map(|()| client.submit(read_root()).unwrap());
    for request_id in request_ids {
        assert_eq!(client.collect(), Ok(Some((request_id, Ok(missing_key())))));
    }
    assert_eq!(client.collect(), Ok(None));
}

#[test]
fn the_result_of_begin_can_be_waited_for_polled_and_awaited() {
    let client = Shared::start(start_fake_node()).unwrap();
    let mut first = client.begin(read_root());
    assert_eq!(client.begin(read_root()).wait(), Ok(missing_key()));
    assert_eq!(first.poll(), Some(Ok(missing_key())));
    let awaited = Future::poll(pin!(first), &mut Context::from_waker(Waker::noop()));
    assert_eq!(awaited, Poll::Ready(Ok(missing_key())));
}

/// Such a call would not compile if the constructor accepted any `impl Into<Options>`.
#[test]
fn constructors_accept_converted_options() {
    let options = kv::Options::from(start_fake_node());
    assert_eq!(Shared::start(options.into()).unwrap().call(read_root()), Ok(missing_key()));
}

#[cfg(feature = "tls")]
#[test]
fn options_that_have_lost_their_tls_settings_open_no_client() {
    let plain = start_fake_node();
    let options = crate::Options::from(plain.clone());
    assert_eq!(ClientOptions::from(options.clone()).endpoints, plain.endpoints);
    let connector = crate::parts::Connector::from_fn(|_| unreachable!("nothing is dialled"));
    let converted = ClientOptions::from(options.connector(connector));
    for error in [
        Client::connect(converted.clone()).err(),
        Client::open(converted.clone().into()).err(),
        Shared::start(converted).err(),
    ] {
        assert!(error.unwrap().to_string().contains("cannot hold TLS settings"));
    }
}
