"""A long run with constant live data, in which no process may grow (`make soak`)."""
