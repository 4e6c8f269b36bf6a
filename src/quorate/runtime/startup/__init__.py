"""What a member does before it is ready.

`cgroup` and `memory` read its CPU and memory limits, and `heap` tunes the allocator. `waiting` and `probes` answer
clients and probes. `archive` reads the backups of a member without data, and `root_password` its first password.
`default_host` finds the address to advertise, and `fallbacks` warns about what the platform lacks.
`system_cas` refuses a listener that would trust every public CA.
"""
