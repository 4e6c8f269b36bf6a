"""A simulated --backup-url. It holds one database, which the production `snapshot restore` turns into a member."""

from collections.abc import Callable
from typing import Final

from quorate.base.units import SECOND
from quorate.ops.offline.restore import RestoreOptions, restore
from quorate.server.core import Server
from quorate.sim.disk_loss.ledger import keys_of
from quorate.sim.disk_loss.site import Backup, Site
from quorate.sim.node import Node
from quorate.storage.view import ReadView

BUMP: Final = 1_000
_FAILURE_RATE: Final = 0.03


def back_up(site: Site, server: Server) -> None:
    """Put a member's database into the archive."""
    revision, keys = server.store.current_rev, keys_of(server)

    def store(view: ReadView) -> None:
        site.backup = Backup(revision, keys, b"".join(view.chunks(1 << 20)))
        view.close()

    server.backend.read_view(store)


class Archive:
    """Implements `auto_membership.empty.Backups` for one process. Its calls take time, and sometimes fail."""

    def __init__(self, site: Site, node: Node) -> None:
        self.may_restore = site.may_restore
        self.restoring = False
        self._site = site
        self._node = node

    def find(self, then: Callable[[str, str], None]) -> None:
        backup, error = self._site.backup, self._error()
        position = "" if backup is None or error else f"{backup.revision:020}"
        self._node.loop.later(self._node.rng.randrange(SECOND), lambda: then(position, error))

    def restore(self, token: str, then: Callable[[str], None]) -> None:
        def finish() -> None:
            if not (error := self._error()):
                self._install(token)
            self.restoring = False
            then(error)

        if not self.may_restore:
            raise AssertionError(f"{self._node.name} restores without --backup-restore-if-empty")
        self.restoring = True
        self._site.reach("restores begun")
        self._node.disk.remove_tree("d/member")  # as in ops.backup.self_restore
        self._node.loop.later(self._node.rng.randrange(2 * SECOND), finish)

    def _error(self) -> str:
        return "timeout" if self._site.faulty and self._node.rng.random() < _FAILURE_RATE else ""

    def _install(self, token: str) -> None:
        site, node, disk, backup = self._site, self._node, self._node.disk, self._site.backup
        assert backup is not None
        site.begin_history(f"{node.name} restored the archive", backup.keys)
        disk.write("backup.db", backup.database)
        disk.remove_tree("staging")
        options = RestoreOptions("backup.db", node.name, "staging", "", f"{node.name}={node.url}", token, [node.url])
        options.skip_hash_check, options.mark_compacted, options.bump_revision = True, True, BUMP
        restore(disk, options, node.lines)
        disk.rename("staging/member", "d/member")
        disk.sync_dir("d")
        site.volumes[node.name].restored = True
        site.reach("restores finished")
