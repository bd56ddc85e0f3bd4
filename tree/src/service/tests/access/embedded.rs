//! Writes of the process itself, at a node that may not know yet that access is `on`.

use super::*;

impl AccessHarness {
    fn without_users(has_access_level: bool) -> Self {
        let mut harness = Self { node: ServiceHarness::new(|_| ()), revision: 0 };
        if has_access_level {
            harness.node.transport.store.set_feature_level(ACCESS_FEATURE_LEVEL);
        }
        harness
    }

    fn catch_up_with_access_on(&mut self) {
        let caught_up = Self::new(AccessMode::On);
        self.node.transport.store = caught_up.node.transport.store;
        self.revision = caught_up.revision;
    }

    fn submit_locally(&mut self, id: u64, op: Op) {
        let request = InboundRequest { id, timeout: Micros::millis(5_000), bytes: 0, op: Ok(op) };
        self.node.service.refresh_access(&mut self.node.transport);
        self.node.service.submit_local(at_millis(0), request, node_status);
    }

    /// Executes all requests, and returns the replies to those of the process.
    fn local_replies(&mut self) -> Vec<(u64, RequestResult<Response>)> {
        let mut replies = Vec::new();
        loop {
            replies.extend(core::iter::from_fn(|| self.node.service.next_local_reply()));
            if !self.node.service.has_work(self.node.backlog) {
                return replies;
            }
            let requests = self.node.read_all();
            self.execute(requests);
        }
    }
}

#[test]
fn writes_at_a_lagging_node_succeed_in_their_order() {
    for has_access_level in [false, true] {
        let mut harness = AccessHarness::without_users(has_access_level);
        harness.submit_locally(1, set());
        harness.submit_locally(2, set());
        let mut early = harness.node.read_all();
        harness.catch_up_with_access_on();
        harness.submit_locally(3, set());
        let second = early.split_off(1);
        harness.execute(early);
        assert!(harness.node.read_all().is_empty(), "the second write may still succeed");
        harness.execute(second);
        let replies = harness.local_replies();
        assert!(replies.iter().all(|(_, result)| is_written(result)), "{replies:?}");
        assert_eq!(replies.iter().map(|(id, _)| *id).collect::<Vec<_>>(), [1, 2, 3]);
    }
}

#[test]
fn change_of_users_at_a_lagging_node_waits_for_the_feature_level() {
    let mut harness = AccessHarness::without_users(false);
    harness.submit_locally(1, change_op(add_user("bob", None)));
    harness.catch_up_with_access_on();
    let [(_, result)] = harness.local_replies().try_into().unwrap();
    assert_eq!(response(result), Response::Access(Box::new(AccessResponse::Changed)));
}

#[test]
fn without_security_settings_writes_neither_wait_nor_name_a_caller() {
    for has_access_level in [false, true] {
        let mut harness = AccessHarness::without_users(has_access_level);
        harness.submit_locally(1, Op::Write(set_key("a")));
        harness.submit_locally(2, Op::Write(set_key("a")));
        let requests = harness.node.read_all();
        let is_plain = |it: &&ClientRequest<Query>| matches!(&it.request, Request::Write(bytes) if *bytes == set_key("a").encode());
        assert_eq!((requests.len(), requests.iter().filter(is_plain).count()), (2, 2));
    }
}
