"""Without rules, clients do not notice the proxies."""

from chaos.dev import Dev
from clients import kazoo_suite
from harness.ensemble import MAX_SESSION_MILLIS, MIN_SESSION_MILLIS


def test_the_suite_of_kazoo_has_its_usual_results() -> None:
    with Dev(
        f"--set=ZooKeeper.MinSessionMs={MIN_SESSION_MILLIS}",
        f"--set=ZooKeeper.MaxSessionMs={MAX_SESSION_MILLIS}",
    ) as dev:
        assert kazoo_suite.main(dev.endpoints, "--shards") == 0
        assert dev.call("GET")["requests"] > kazoo_suite.TEST_COUNT
        assert dev.fired("fault") == []
