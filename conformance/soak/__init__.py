"""A long run under a steady load, to find leaks. See README.md."""
