"""The state that the machines of a disk-loss run share."""

from collections import Counter
from dataclasses import dataclass

from quorate.sim.boot import boot
from quorate.sim.disk_loss.ledger import Ledger, Volume
from quorate.sim.disk_loss.plan import LossPlan
from quorate.sim.environment import Violation
from quorate.sim.wires import Port
from quorate.sim.world import World


@dataclass
class Backup:
    """The newest backup in the archive."""

    revision: int
    keys: list[bytes]
    database: bytes


class Site(World):
    """The disks, ports, DNS and archive. `initial` is the --initial-cluster that a starting process gets."""

    plan: LossPlan
    ledger_type = Ledger

    def __init__(self, plan: LossPlan) -> None:
        super().__init__(plan, boot)
        self.ledger = self.ledger_type(self.reach)
        self.reached = Counter[str]()
        self.volumes: dict[str, Volume] = {}  # the current disk of each machine
        self.ports: dict[str, Port] = {}
        self.resolves_at_ns: dict[str, int] = {}  # by URL
        self.backup: Backup | None = None
        self.may_restore = plan.may_restore
        self.founded: set[int] = set()
        self.calm = False  # members are down only to have their volumes changed

    def reach(self, situation: str) -> None:
        """Count a situation."""
        self.reached[situation] += 1

    def resolves(self, url: str) -> bool:
        return self.clock.now_ns >= self.resolves_at_ns.get(url, 0)

    def founding(self, name: str, cluster_id: int) -> None:
        """Check a member's decision to found an empty cluster."""
        if cluster_id not in self.founded:
            self.founded.add(cluster_id)
            if self.backup is not None:
                raise Violation(f"{name} founded an empty cluster although the archive has a history")
            self.begin_history(f"{name} founded an empty cluster", [])
            self.reach("clusters founded")

    def begin_history(self, event: str, keys: list[bytes]) -> None:
        """Check that no member has data when a cluster begins with these keys."""
        if holders := [volume.name for volume in self.volumes.values() if volume.has_data]:
            raise Violation(f"{event} although {', '.join(holders)} has data")
        self.ledger.acknowledged = set(keys)
