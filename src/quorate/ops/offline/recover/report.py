"""The report on survivors, which carries them to another machine as JSON. It names no key but a damaged one.

IDs are hexadecimal strings, because many JSON tools round large numbers. Unknown fields are ignored.
"""

import json
from typing import Any, Final

from quorate.membership.member import Member, hex_id, member_from_fields, parse_hex_id
from quorate.ops.offline.recover.contents import Contents
from quorate.ops.offline.recover.survivor import Damage, Survivor

FORMAT: Final = "quorate-recover-report/1"
MAX_BYTES: Final = 1 << 20
_MAX_NUMBER: Final = 1 << 62
_KINDS: Final = {str: "a string", int: "a whole number", bool: "true or false", list: "a list", dict: "an object"}


def fields_of(survivor: Survivor, with_samples: bool = False) -> dict[str, object]:
    """Return a survivor as a JSON object."""
    members = [
        {
            "id": hex_id(each.id),
            "name": each.name,
            "peerURLs": each.peer_urls,
            "clientURLs": each.client_urls,
            "isLearner": each.is_learner,
        }
        for each in survivor.members
    ]
    return {
        "host": survivor.host,
        "dataDir": survivor.data_dir,
        "walDir": survivor.wal_dir,
        "clusterID": hex_id(survivor.cluster_id),
        "memberID": hex_id(survivor.member_id),
        "term": survivor.term,
        "lastTerm": survivor.last_term,
        "lastIndex": survivor.last_index,
        "commitIndex": survivor.commit_index,
        "membershipChangePending": survivor.is_changing,
        "members": members,
        **(_content_fields(survivor.contents, with_samples) if survivor.contents else {}),
        **({"damage": _damage_fields(survivor.damage)} if survivor.damage else {}),
        **({"quarantined": True} if survivor.is_quarantined else {}),
        **({"new": True} if survivor.is_new else {}),
    }


def _damage_fields(damage: Damage) -> dict[str, object]:
    return {
        "diagnosis": damage.diagnosis,
        "replayable": damage.is_replayable,
        "missing": damage.missing,
        "base": damage.base,
    }


def _content_fields(contents: Contents, with_samples: bool) -> dict[str, object]:
    return {
        "revision": contents.revision,
        "keys": contents.keys,
        "hasWrites": contents.has_writes,
        "hasInvalidRecords": contents.has_invalid_records,
        "alarms": [{"memberID": hex_id(member_id), "alarm": kind} for member_id, kind in contents.alarms],
        **({"logSamples": contents.samples} if with_samples else {}),
    }


def encode_report(survivors: list[Survivor]) -> str:
    """Return the text of a report."""
    listed = [fields_of(each, with_samples=True) for each in survivors]
    return json.dumps({"format": FORMAT, "survivors": listed}, indent=2) + "\n"


def decode_report(data: bytes) -> list[Survivor]:
    """Return the survivors in a report, which may be UTF-8 or UTF-16. Raises ValueError, with the reason."""
    if len(data) > MAX_BYTES:
        raise ValueError("the file is too large")
    if not data.strip():
        raise ValueError("the file is empty")
    try:
        report = json.loads(data)
    except (ValueError, RecursionError) as error:
        raise ValueError(f"invalid JSON: {error}") from None
    if (found := _field(report, "format", str)) != FORMAT:
        raise ValueError(f"the format is {found!r}, and this version reads {FORMAT!r}")
    survivors = [_survivor(each) for each in _field(report, "survivors", list)]
    if not survivors:
        raise ValueError('"survivors" is empty')
    return survivors


def _survivor(fields: Any) -> Survivor:
    return Survivor(
        host=_field(fields, "host", str),
        data_dir=_field(fields, "dataDir", str),
        wal_dir=_field(fields, "walDir", str),
        cluster_id=_id(fields, "clusterID"),
        member_id=_id(fields, "memberID"),
        term=_number(fields, "term"),
        last_term=_number(fields, "lastTerm"),
        last_index=_number(fields, "lastIndex"),
        commit_index=_number(fields, "commitIndex"),
        members=[_member(each) for each in _field(fields, "members", list)],
        is_changing=_field(fields, "membershipChangePending", bool),
        contents=_contents(fields) if "logSamples" in fields else None,
        damage=_damage(fields["damage"]) if "damage" in fields else None,
        is_quarantined="quarantined" in fields and _field(fields, "quarantined", bool),
        is_new="new" in fields and _field(fields, "new", bool),
    )


def _damage(fields: object) -> Damage:
    diagnosis, missing, base = (_field(fields, name, str) for name in ("diagnosis", "missing", "base"))
    return Damage(diagnosis, _field(fields, "replayable", bool), missing, base)


def _contents(fields: object) -> Contents:
    samples = _field(fields, "logSamples", dict)
    return Contents(
        revision=_number(fields, "revision"),
        keys=_number(fields, "keys"),
        has_writes=_field(fields, "hasWrites", bool),
        has_invalid_records=_field(fields, "hasInvalidRecords", bool),
        alarms=[(_id(each, "memberID"), _field(each, "alarm", str)) for each in _field(fields, "alarms", list)],
        samples={position: _number(samples, position) for position in samples},
    )


def _member(fields: Any) -> Member:
    member_id = _id(fields, "id")
    return member_from_fields({**fields, "id": member_id, "isLearner": _field(fields, "isLearner", bool)})[0]


def _field[T](fields: object, name: str, kind: type[T]) -> T:
    if not isinstance(fields, dict) or name not in fields:
        raise ValueError(f'"{name}" is missing')
    value = fields[name]
    if type(value) is not kind:
        raise ValueError(f'"{name}" must be {_KINDS[kind]}')
    return value


def _number(fields: object, name: str) -> int:
    value = _field(fields, name, int)
    if not 0 <= value < _MAX_NUMBER:
        raise ValueError(f'"{name}" is out of range')
    return value


def _id(fields: object, name: str) -> int:
    text = _field(fields, name, str)
    try:
        return parse_hex_id(text)
    except ValueError:
        raise ValueError(f'"{name}" must be a hexadecimal ID') from None
