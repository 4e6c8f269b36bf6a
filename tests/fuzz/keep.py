"""Add a fuzzing run's useful inputs to the committed corpus: `python -m tests.fuzz.keep [TARGET...]`.

The inputs in `.fuzz/<target>/` are tried from smallest to largest. An input is copied to `tests/fuzz/corpus/<target>/`
if it covers a line-to-line transition in Quorate that no seed or saved input covers.
"""

import contextlib
import hashlib
import sys
from pathlib import Path
from types import FrameType, TracebackType
from typing import Any

from tests.fuzz import CORPUS, corpus_of, load

WORK = Path(".fuzz")
MAX_NEW_INPUTS = 25
MAX_BYTES = 2000

Arc = tuple[str, int, int]


class Arcs:
    """Measures coverage by recording each pair of consecutively executed lines in Quorate's modules."""

    def __init__(self) -> None:
        self.seen: set[Arc] = set()

    def __enter__(self) -> Arcs:
        self._last: dict[FrameType, int] = {}
        sys.settrace(self._call)
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, at: TracebackType | None) -> None:
        sys.settrace(None)

    def _call(self, frame: FrameType, event: str, argument: object) -> Any:
        return self._line if "/quorate/" in frame.f_code.co_filename else None

    def _line(self, frame: FrameType, event: str, argument: object) -> Any:
        line = frame.f_lineno
        self.seen.add((frame.f_code.co_filename, self._last.get(frame, 0), line))
        self._last[frame] = line
        return self._line


def main() -> None:
    targets = load()
    for name in sys.argv[1:] or sorted(targets):
        target = targets[name]
        known = Arcs()
        with known:
            for data in corpus_of(target):
                with contextlib.suppress(Exception):
                    target.check(data)
        inputs = [path.read_bytes() for path in (WORK / name).glob("*") if path.stat().st_size <= MAX_BYTES]
        kept = 0
        for data in sorted(inputs, key=lambda data: (len(data), data)):
            arcs = Arcs()
            with arcs, contextlib.suppress(Exception):
                target.check(data)
            if arcs.seen - known.seen and kept < MAX_NEW_INPUTS:
                known.seen |= arcs.seen
                kept += 1
                folder = CORPUS / name
                folder.mkdir(exist_ok=True)
                (folder / hashlib.sha1(data).hexdigest()[:12]).write_bytes(data)
        print(f"{name:20} kept {kept} of {len(inputs)}", flush=True)


if __name__ == "__main__":
    main()
