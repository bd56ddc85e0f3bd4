"""Tests `dev --chaos` with the recipes of kazoo and Curator."""

# Makes kazoo and pytest importable.
import migration  # noqa: F401
