"""Tests of the benchmarks. They are here because `bench` imports `tests`, and not the other way round."""
