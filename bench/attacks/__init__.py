"""Measures what abusive and slow clients cost the others. `table` is the entry point."""
