"""Suites that test one client each."""
