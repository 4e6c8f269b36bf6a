"""The findings on the Overview page, and their runbooks."""

import json
import re
from collections.abc import Iterator

import grpc
import pytest

from quorate.ops.doctor.runbooks import RUNBOOKS
from quorate.ops.doctor.runbooks.text import as_text
from quorate.proto.rpc_pb2 import MemberAddRequest
from quorate.sched.limit_table import MEMBER_REQUEST
from tests.e2e.console.browser import Browser
from tests.e2e.console.pages import FITS, HTML, TEXT
from tests.e2e.console.serving import Console, console
from tests.support.oracle import Member, running
from tests.support.rpc import Client
from tests.support.waiting import until

pytestmark = [pytest.mark.process, pytest.mark.tier("ci")]

FINDINGS = [
    ("members-down", "error", f"{HTML} {'n' * 900} is down", "Start it."),
    ("volume-space", "error", "m1 has 1 MB free", "Enlarge it."),
    ("volume-space", "warning", "m2 has 200 MB free", "Enlarge it."),
    ("volume-space", "warning", "m3 has 300 MB free", "Enlarge it."),
    ("learners", "warning", "m4 is a learner", "Promote it."),
    ("learners", "warning", "m5 is a learner", "Do not promote it."),
]


@pytest.fixture(scope="module")
def member() -> Iterator[Member]:
    with running("quorate") as member:
        yield member


@pytest.fixture(scope="module")
def served(member: Member) -> Iterator[Console]:
    with console(member.endpoint) as served:
        yield served


@pytest.fixture
def page(browser: Browser, served: Console) -> Iterator[Browser]:
    """The Overview on a phone, with seven members and FINDINGS. A script can change both in `responses`."""
    metrics = until(lambda: not (each := served.get("pulse"))["loading"] and each)
    metrics["members"] *= 7
    metrics["series"] = {name: lines * 7 for name, lines in metrics["series"].items()}
    findings = [dict(zip(("check", "severity", "text", "advice"), each, strict=True)) for each in FINDINGS]
    found = {"findings": findings, "notes": [], "unknown": [], "features": []}
    browser.size(390, 700)
    browser.run("window.stale = true")
    browser.open(served.next_address())
    browser.until("!window.stale && document.querySelector('nav')")
    browser.run(f"""(send => {{
        responses = {json.dumps({"api/pulse?": metrics, "api/findings?": found})};
        fetch = (url, options) => url in responses ? Response.json(responses[url]) : send(url, options);
    }})(fetch)""")
    browser.until(f"{TEXT}.includes('7 members') && {TEXT}.includes('m5 is a learner')")
    yield browser
    assert browser.problems == []


def top(page: Browser, selector: str) -> float:
    return float(page.run(f"document.querySelector({selector!r}).getBoundingClientRect().top"))


def test_members_come_first_and_an_error_is_visible_without_scrolling(page: Browser) -> None:
    assert 0 < top(page, ".alert") < top(page, ".members") < 400
    assert 700 < top(page, ".findings") < top(page, ".charts")
    assert HTML in page.run("document.querySelector('.alert').innerText")
    assert page.run(f"{FITS} && !document.querySelector('main img')")
    page.click("Show findings")
    assert 0 < top(page, ".findings") < 200
    page.run("responses['api/findings?'].findings.splice(0, 2)")
    page.until("!document.querySelector('.alert').checkVisibility()")


def test_findings_with_the_same_check_severity_and_fix_are_one_entry(page: Browser) -> None:
    named = page.run("[...document.querySelectorAll('.findings li')].map(each => each.innerText.match(/m[1-5]/g))")
    assert named == [None, ["m1"], ["m2", "m3"], ["m4"], ["m5"]]
    assert page.run("document.querySelector('h1').innerText") == "2 errors and 3 warnings found"


def test_limit_that_has_acted_is_shown_but_is_no_problem(page: Browser, served: Console, member: Member) -> None:
    with Client(member.endpoint) as client, pytest.raises(grpc.RpcError):
        client.call("Cluster/MemberAdd", MemberAddRequest(peerURLs=["x" * 9000]))
    (note,) = until(lambda: [each for each in served.get("findings?again=1")["notes"] if "advice" in each])
    page.run(f"Object.assign(responses['api/findings?'], {json.dumps({'findings': [], 'notes': [note]})})")
    page.until(f"{TEXT}.includes('No problems found')")
    title, case, remedy = re.split("\n+", page.run("document.querySelector('.findings').innerText"))
    assert title == "The limit member_request has acted."
    assert case.startswith("m1 refused a request of client 127.0.0.1:")
    assert remedy == MEMBER_REQUEST.remedy


def test_runbook_has_the_text_of_doctor_and_stays_open_when_the_finding_is_resolved(page: Browser) -> None:
    page.click("Open runbook")
    page.until("document.querySelector('.runbook')")
    page.run("responses['api/findings?'].findings = []")
    page.until(f"{TEXT}.includes('No problems found')")
    shown = page.run("document.querySelector('dialog[open] .runbook').innerText")
    printed = as_text("members-down", RUNBOOKS["members-down"], 10_000, str).partition("\n")[2]
    assert shown.split() == re.sub(r"(?m)^  \d+\. |`", "", printed).split()
    assert page.run("(box => box.scrollWidth <= box.clientWidth)(document.querySelector('.runbook'))")


def test_runbook_of_an_unknown_check_is_not_found(served: Console) -> None:
    status, _, found = served.send("GET", "/api/runbook?check=typo")
    assert (status, found) == (404, {"error": "no check is named 'typo'"})
