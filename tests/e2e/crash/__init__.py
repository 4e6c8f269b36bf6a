"""Crash tests: members are killed, paused, replaced and moved under load, and invariants are checked each time.

Reading order: `harness` (the plan and the run), `disturbances` (the injected faults), `checks` (the invariants),
`fleet` (operations on members), `writers` (the load), `maintenance` (concurrent maintenance) and `history` (compares
the writers' records with the store's history). `chart` has the run with the Helm chart's settings.
"""
