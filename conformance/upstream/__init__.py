"""The Java tests of ZooKeeper and Curator, with a process behind each server."""
