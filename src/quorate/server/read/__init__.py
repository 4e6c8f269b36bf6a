"""Serving reads and sending large responses.

Reading order: `reads` (Range and read-only Txn), `responses` (large responses), `range_stream` (KV.RangeStream).
"""
