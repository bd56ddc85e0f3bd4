"""The suites for SASL and TLS."""

# Makes the modules of protocol/ importable.
import harness  # noqa: F401
