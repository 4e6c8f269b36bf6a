"""Processes that are killed, stopped, replaced and moved under load, and what must be true after each time.

Read `harness` first (the plan and the run), then `disturbances` (what is done to members), `checks` (what is asked
afterwards), `fleet` (the members as an operator sees them), `writers` (the load) and `history` (what the writers know,
and whether the store's history agrees with it).
"""
