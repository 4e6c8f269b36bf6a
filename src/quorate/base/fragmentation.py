"""The thresholds at which autopilot and `quorate maintain` defragment a member. The first two are OpenShift's."""

from typing import Final

FRAGMENTED_PERCENT: Final = 45  # the share of the database file that must be free
FRAGMENTED_BYTES: Final = 100_000_000  # the smallest file (autopilot) or gain (`quorate maintain`) that counts
DEFRAG_GAIN_PERCENT: Final = 5  # of the quota: the smallest worthwhile gain; replaces FRAGMENTED_BYTES if it is less
