"""Leases: keys that are deleted unless a client keeps renewing their lease.

Reading order: `lessor` (the leases and their expiry), `lease_queue` (its timer queue).
"""
