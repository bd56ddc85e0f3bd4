"""The tests of `pitfalls.py`, by topic. Importing a module registers its tests."""

from . import acls, failover, multis, nodes, packets, sessions, watches

__all__ = ["acls", "failover", "multis", "nodes", "packets", "sessions", "watches"]
