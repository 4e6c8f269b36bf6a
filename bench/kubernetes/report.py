"""Print the Markdown tables of docs/performance.md from the JSON of `python -m bench.kubernetes`, and draw the plot."""

from __future__ import annotations

import argparse
from pathlib import Path

from bench.kubernetes import plot, tables
from bench.kubernetes.results import Results


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m bench.kubernetes.report", description=__doc__)
    parser.add_argument("files", nargs="+", type=Path, metavar="JSON", help="a later file's rows replace earlier ones")
    parser.add_argument("--svg", type=Path, metavar="FILE", help="write the plot, such as docs/pictures/kubernetes.svg")
    args = parser.parse_args()
    try:
        results = Results.load(args.files)
    except (OSError, ValueError, KeyError, TypeError) as error:
        parser.exit(1, f"failed to read the results: {error!r}\n")
    print(tables.markdown(results))
    if args.svg:
        try:
            args.svg.write_text(plot.svg(results), encoding="utf-8")
        except (OSError, ValueError) as error:
            parser.exit(1, f"failed to write {args.svg}: {error}\n")


if __name__ == "__main__":
    main()
