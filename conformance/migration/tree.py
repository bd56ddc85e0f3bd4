"""Reads and compares whole trees with kazoo."""

from typing import Any, NamedTuple

from kazoo.client import KazooClient

from migration.checks import DEADLINE_SECONDS, Difference

MAX_LISTED_DIFFERENCES = 10


class Node(NamedTuple):
    data: bytes | None
    acl: tuple[tuple[int, str, str], ...]
    stat: Any


Tree = dict[str, Node]


def read_tree(client: KazooClient, *skipped: str) -> Tree:
    """Reads all nodes, except for /zookeeper and the subtrees in `skipped`."""
    client.sync("/")
    tree: Tree = {}
    level = ["/"]
    while level:
        replies = [(client.get_async(it), client.get_acls_async(it)) for it in level]
        for path, (data_reply, acl_reply) in zip(level, replies, strict=True):
            data, stat = data_reply.get(timeout=DEADLINE_SECONDS)
            entries, _ = acl_reply.get(timeout=DEADLINE_SECONDS)
            acl = tuple((it.perms, it.id.scheme, it.id.id) for it in entries)
            tree[path] = Node(data, acl, stat)
        parents = [path for path in level if tree[path].stat.numChildren]
        listings = [(path, client.get_children_async(path)) for path in parents]
        children = (
            f"{path.rstrip('/')}/{name}"
            for path, reply in listings
            for name in reply.get(timeout=DEADLINE_SECONDS)
        )
        level = [path for path in children if path not in ("/zookeeper", *skipped)]
    return tree


def describe_difference(expected: Node | None, actual: Node | None) -> str:
    if expected is None or actual is None:
        return "is missing" if actual is None else "should not exist"
    return "; ".join(
        f"{name} should be {wanted!r:.250}, is {found!r:.250}"
        for name, wanted, found in zip(Node._fields, expected, actual, strict=True)
        if wanted != found
    )


def expect_same_tree(actual: Tree, expected: Tree) -> None:
    paths = sorted(it for it in expected | actual if expected.get(it) != actual.get(it))
    if paths:
        lines = (
            f"{path}: {describe_difference(expected.get(path), actual.get(path))}"
            for path in paths[:MAX_LISTED_DIFFERENCES]
        )
        raise Difference(f"{len(paths)} nodes differ\n" + "\n".join(lines))
