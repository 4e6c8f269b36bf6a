"""Log lines for slow and failed requests. Reading order: `slow_log`, `sampling`, `prototext` (requests as text)."""
