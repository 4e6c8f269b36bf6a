"""The monotonic clock for timers and timeouts, out of reach of a test's patches.

freezegun and `mock.patch` replace the functions of the `time` module, possibly before this module is imported.
freezegun also replaces every module attribute that refers to one of them. So this module uses a second instance of
`time`, which has functions of its own. time-machine 2 replaces `monotonic` in every instance, but not `perf_counter`.
"""

import time
lazy from collections.abc import Callable
lazy from typing import Any

_spec: Any = time.__spec__
_time = _spec.loader.create_module(_spec)

monotonic: Callable[[], float] = _time.perf_counter
monotonic_ns: Callable[[], int] = _time.perf_counter_ns
