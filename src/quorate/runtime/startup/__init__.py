"""What a member does before it is ready.

`memory` reads its memory limit. `waiting` and `probes` answer clients and probes. `archive` reads the backups of a
member without data, and `root_user` enables authentication.
"""
