"""Tests of `quorate member replace` and `quorate maintain` against a fake cluster."""
