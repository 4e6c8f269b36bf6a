"""Makes the simulator's fake disk available to other tests."""

from quorate.sim.disk import OpenFile, PowerCut, SimDisk
from quorate.sim.durable_image import SECTOR

__all__ = ["SECTOR", "OpenFile", "PowerCut", "SimDisk"]
