"""The audit log (--audit-log): which records a member makes. `runtime.audit` writes and searches the files.

Reading order: `lines` (the format), `origin` (how a client's address travels in a Raft entry), `rules`, `describe`
(requests as records), `recorder`, `failed_logins`.
"""
