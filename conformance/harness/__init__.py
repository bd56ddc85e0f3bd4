"""Installs packages, starts servers and runs the suites."""

import sys
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parent.parent / "protocol"))
