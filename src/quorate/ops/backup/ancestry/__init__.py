"""Which objects of one history come from the same cluster.

For a listing, which reads no segment: `lineage` (unrelated clusters) and `split` (copies of one cluster). For a
restore: `descent` (which segments belong to a snapshot) and `overlap` (comparing writers).
"""
