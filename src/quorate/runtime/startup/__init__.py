"""What a member does before it starts.

`memory` reads its memory limit. If it has no data, `waiting` answers clients, and `archive` reads its backups.
"""
