"""Switches between ZooKeeper and Zabkeeper on the same machines, with the same zoo.cfg."""

# Makes kazoo and the modules of protocol/ importable.
import migration  # noqa: F401
