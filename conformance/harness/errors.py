"""Errors of the harness itself."""


class SetupError(Exception):
    """A suite cannot run. This says nothing about the server's conformance."""


class CommandError(SetupError):
    """A command of the program under test has failed."""
