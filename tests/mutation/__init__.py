"""Faults put back on purpose, and what finds them: the proof that the simulator and the tests see.

`faults` is the table. `python -m tests.mutation [NAMES]` (make planted) edits a copy of the source for each fault, lets
the fault's finder run over that copy, and says whether it was found, and how soon.
"""
