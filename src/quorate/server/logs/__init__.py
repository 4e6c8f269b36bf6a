"""Log lines for slow and failed requests. Reading order: `slow_log`, then `prototext` (requests as text)."""
