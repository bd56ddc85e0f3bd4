"""The parts of the script peers/compare."""
