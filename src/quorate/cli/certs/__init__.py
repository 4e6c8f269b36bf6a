"""`quorate certs`, also installed as `quorate-certs`: issue, list and renew certificates, and rotate their CAs.

The files in `--dir` are the only state. Reading order: `command` (declarations), `options`, `inventory` (what a
directory holds), `signing`, `files` (safe writes), `output`; then the commands: `issue` (with `layouts` and `names`),
`listing`, `renewal` and `rotation`.
"""


class CertsError(Exception):
    """The command cannot do what was requested."""
