"""Properties of field descriptors that differ between the supported protobuf versions."""

_LABEL_REPEATED = 3


def is_repeated(field: object) -> bool:
    """Tell whether a field is repeated. protobuf 5 has only `label` for this, and protobuf 7 only `is_repeated`."""
    repeated: bool | None = getattr(field, "is_repeated", None)
    return getattr(field, "label", 0) == _LABEL_REPEATED if repeated is None else repeated
