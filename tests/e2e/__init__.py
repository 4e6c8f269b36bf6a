"""End-to-end tests: real processes and sockets."""
