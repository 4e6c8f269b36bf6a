"""What has been released keeps working: the public surface, data directories and snapshots."""
