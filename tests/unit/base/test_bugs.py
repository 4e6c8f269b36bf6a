"""The log record of a bug."""

from quorate.base.bugs import PERIOD_NS, RECORDS_MAX, BugLog


def caught(call, *args):
    try:
        call(*args)
    except Exception as error:
        return error
    raise AssertionError("nothing was raised")


def recording(clock=int):
    records = []
    return records, BugLog(lambda _caller, msg, **fields: records.append({"msg": msg, **fields}), clock)


def look_up(key):
    try:
        return {}[key]
    except KeyError as error:
        raise ValueError(key, "x" * 10_000) from error


def test_record_has_the_stack_and_its_cause_but_no_keys_or_values():
    records, log = recording()
    for key in (b"secret", b"it's secret", b"'\"\\ secret", b"secret" * 1000):
        log.report(str(len(key)), "failing the request", caught(look_up, key))
    assert len(records) == 4
    for record in records:
        assert record["msg"] == "internal error; failing the request"
        assert record["error"].startswith("ValueError: (b'...'")
        assert "in look_up" in record["stacktrace"]
        assert "KeyError: b'...'" in record["stacktrace"]
        assert "secret" not in str(record)
        assert len(str(record)) < 3000


def test_frequent_bug_hides_no_other_and_the_rate_is_bounded():
    now_ns = [0]
    records, log = recording(lambda: now_ns[0])
    for _ in range(100):
        log.report("request", "", caught(look_up, 1))
    log.report("request", "", caught(int, "x"))
    assert [each.get("suppressed") for each in records] == [None, 99]
    for part in range(100):
        log.report(str(part), "", caught(look_up, 1))
    assert len(records) == RECORDS_MAX
    now_ns[0] = PERIOD_NS
    log.report("request", "", caught(look_up, 1))
    assert records[-1]["suppressed"] == 102 - RECORDS_MAX
