"""The health checks of `quorate doctor`.

Reading order: `finding` (the result type), `thresholds`, `checks` (the list of checks, and most of them), `split_brain`
and `divergence` (separate clusters, and members with different data), `security` (certificates, unauthenticated
ports and permissions), `backup` (continuous backup), `clients` (stalled watchers and heavy listers), `growth`
(leaking prefixes), `patch_releases` (etcd releases that are too old for a mixed cluster), `runbooks` (what to do about
each finding). `limit_notes` (limits that have acted) and `unprotected` (pages without checksums) report no findings.
"""
