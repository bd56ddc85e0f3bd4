"""Installs packages, starts servers and runs the suites."""
