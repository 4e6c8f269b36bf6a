"""The runbook of each check, for `quorate doctor --explain CHECK` and docs/reference/runbooks.md.

A runbook is self-contained, because docs/ is not installed. Shell completion imports this package for the keys of
`RUNBOOKS`, so it must not import anything heavy.

Reading order: `model` (the structure and its markup), `procedures` (shared by several runbooks and by the manual),
then the runbooks in `consensus`, `data`, `performance`, `clients` and `security`, and `text` (formatting). After a
change, run tools/gen_monitoring_doc.py.
"""

from quorate.ops.doctor.runbooks import clients, consensus, data, performance, security
from quorate.ops.doctor.runbooks.model import Runbook

RUNBOOKS: dict[str, Runbook] = {
    **consensus.RUNBOOKS,
    **data.RUNBOOKS,
    **performance.RUNBOOKS,
    **clients.RUNBOOKS,
    **security.RUNBOOKS,
}
"""The runbooks by check identifier."""
