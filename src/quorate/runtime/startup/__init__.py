"""What a member without data does before it starts: `waiting` answers clients, and `archive` reads its backups."""
