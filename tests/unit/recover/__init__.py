"""Tests of `quorate recover` on simulated disks."""
