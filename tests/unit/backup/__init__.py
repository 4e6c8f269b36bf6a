"""Tests of quorate.ops.backup."""
