"""Mutation tests: known bugs are injected to show that the simulator and the tests detect them.

`faults` lists the mutations. `python -m tests.mutation [NAMES]` (`make mutation`) applies each one to a copy of the
source, runs its tests or simulator seeds on that copy, and reports whether it was detected, and by which test or seed.
Those tests or seeds must first pass on an unmutated copy, so that an unrelated failure is not a detection.
"""
