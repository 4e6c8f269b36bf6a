"""Remembers `--force-new-cluster` from one start to the next, also without automatic membership.

`server.boot.repeated_force` decides about a repeated flag, once the WAL has been read.
"""

from contextlib import suppress
from dataclasses import replace

from quorate.auto_membership.state import State, StateFile
from quorate.server.boot.bootstrap import BootstrapOptions
from quorate.server.history.quarantine import COPY, Quarantine
from quorate.server.shared.components import ServerComponents


class ForceFlag:
    """The flag of one start. `file` must be loaded before any method is called."""

    def __init__(self, options: BootstrapOptions, file: StateFile, quarantine: Quarantine) -> None:
        self.is_set = options.force_new_cluster
        self._options = options
        self._file = file
        self._quarantine = quarantine

    def defer_if_repeated(self) -> None:
        """Leave the decision to the bootstrap if the previous start had the flag too. Raises OSError."""
        options, state = self._options, self._file.state
        if not self.is_set or not state.force_flag_seen:
            return
        # A copy that stays out cannot start once without the flag.
        if self._quarantine.read()[0] != COPY or len(options.initial_cluster) != 1:
            options.force_new_cluster, options.is_force_repeated, options.forced_id = False, True, state.forced_id

    def noted_in(self, state: State, member_id: int) -> State:
        """Return `state` with what the next start must know. Call this after the bootstrap."""
        forced_id = member_id if self._options.force_new_cluster else self._file.state.forced_id
        return replace(state, force_flag_seen=self.is_set, forced_id=forced_id)

    def started(self, components: ServerComponents) -> None:
        """Store that, before Raft runs, for a member without automatic membership. Raises OSError."""
        state = self.noted_in(self._file.state, components.member_id)
        if self.is_set:
            self._file.save(state)
        else:
            with suppress(OSError):  # a full disk must not prevent the start; the next flag then counts as repeated
                self._file.save(state)
