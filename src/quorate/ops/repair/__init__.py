"""Guided repair of a running cluster. These modules are clients, and work with upstream etcd too.

Reading order: `view` (the members and their health), `session` (reads a view, and sends the changes), `replace_plan`
(decides what `quorate member replace` does, and refuses what is unsafe), `replace` (carries the plan out), `maintain`
(one round of compaction, defragmentation and disarming).
"""
