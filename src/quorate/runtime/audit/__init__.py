"""Stores and searches the audit log (--audit-log), in threads of its own. `server.audit` makes the lines.

Reading order: `files` (appending and rotation), `search`, `sink` (the queue and the threads, and the start).
"""
