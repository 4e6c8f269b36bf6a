"""Starting a member: from its data directory to the parts of a server."""
