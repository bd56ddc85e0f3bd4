"""Moves from a real ZooKeeper to Zabkeeper."""

import os
import sys
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parent.parent / "protocol"))
sys.path.append(str(Path(__file__).resolve().parents[2] / "cli/tests/cli/docs"))
sys.path.append(os.environ["KAZOO_DIR"])
