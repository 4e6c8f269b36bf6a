"""Re-exports the simulator's disk."""

from quorate.sim.disk import OpenFile, PowerCut, SimDisk
from quorate.sim.durable_image import SECTOR

__all__ = ["SECTOR", "OpenFile", "PowerCut", "SimDisk"]
