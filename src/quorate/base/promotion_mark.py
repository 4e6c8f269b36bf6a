"""The mark in a learner's ID that asks autopilot to promote it. Members and `quorate member replace` read it."""

import hashlib


def with_promotion_mark(member_id: int, marked: bool) -> int:
    """Return a similar ID that does or does not ask autopilot to promote the learner.

    The mark is that the low 24 bits are a checksum of the upper 40. As part of the ID it is replicated and durable, and
    it survives upstream members, which drop unknown fields of a member.
    """
    if not marked:
        return member_id ^ 1 if wants_promotion(member_id) else member_id
    upper = (member_id >> 24).to_bytes(5, "big")
    return int.from_bytes(upper + hashlib.sha256(b"quorate-promote" + upper).digest()[:3], "big")


def wants_promotion(member_id: int) -> bool:
    """Return whether an ID has the mark of `with_promotion_mark`."""
    return member_id == with_promotion_mark(member_id, True)
