"""Records histories under faults, and lets porcupine-rs judge them. See README.md."""
