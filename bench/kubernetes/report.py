"""Print the JSON of `python -m bench.kubernetes` as Markdown tables, and update bench/results.md and its plot."""

import argparse
from pathlib import Path

from bench.kubernetes import plot, tables
from bench.kubernetes.results import Results


def update_page(page: Path, results: Results) -> None:
    """Replace the page's main table, or its table with backups. Raises OSError or ValueError."""
    section = "kubernetes-backups" if results.has_backups else "kubernetes"
    begin, end = f"<!-- BEGIN {section} -->", f"<!-- END {section} -->"
    before, _, rest = page.read_text(encoding="utf-8").partition(begin)
    if end not in rest:
        raise ValueError(f"the page has no section between {begin} and {end}")
    page.write_text(f"{before}{begin}\n\n{tables.summary(results)}\n\n{rest[rest.index(end) :]}", encoding="utf-8")


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m bench.kubernetes.report", description=__doc__)
    parser.add_argument("files", nargs="+", type=Path, metavar="JSON", help="a later file's rows replace earlier ones")
    parser.add_argument("--svg", type=Path, metavar="FILE", help="write the plot, such as docs/pictures/kubernetes.svg")
    parser.add_argument("--page", type=Path, metavar="FILE", help="replace the run's table, as in bench/results.md")
    args = parser.parse_args()
    try:
        results = Results.load(args.files)
    except (OSError, ValueError, KeyError, TypeError) as error:
        parser.exit(1, f"failed to read the results: {error!r}\n")
    print(tables.markdown(results))
    if args.page:
        try:
            update_page(args.page, results)
        except (OSError, ValueError) as error:
            parser.exit(1, f"failed to update {args.page}: {error}\n")
    if args.svg:
        try:
            args.svg.write_text(plot.svg(results), encoding="utf-8")
        except (OSError, ValueError) as error:
            parser.exit(1, f"failed to write {args.svg}: {error}\n")


if __name__ == "__main__":
    main()
