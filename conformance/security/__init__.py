"""The suites for SASL and TLS."""
