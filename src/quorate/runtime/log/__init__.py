"""The server log: `zap` formats lines, `writer` queues them, and `outputs` writes them."""
