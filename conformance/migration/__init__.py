"""Moves from a real ZooKeeper to Zabkeeper."""

import os
import sys
from pathlib import Path

# Makes the modules of protocol/ importable.
import harness  # noqa: F401

sys.path.append(str(Path(__file__).resolve().parents[2] / "cli/tests/cli/docs"))
sys.path.append(os.environ["KAZOO_DIR"])
