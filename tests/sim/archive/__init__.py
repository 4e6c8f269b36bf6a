"""A model test of a year in the life of a backup archive. See "Simulated backup archive" in docs/develop/testing.md.

Reading order: `cluster` (the true states), `agent` (drives the real agent), `world` (time and machines), `ledger` (what
the policy guarantees), `checks`, `steps` (what happens in the year).
"""
