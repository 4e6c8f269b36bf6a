"""Rules for the GitHub workflows that actionlint does not check."""

import yaml

from tests.support.oracle import ROOT


def jobs():
    """Return all jobs by file and name, except those that only call another workflow."""
    paths = sorted((ROOT / ".github/workflows").iterdir())
    found = {(path.name, name): job for path in paths for name, job in yaml.safe_load(path.read_text())["jobs"].items()}
    return {name: job for name, job in found.items() if "uses" not in job}


def test_every_job_has_a_time_limit():
    """Without one, a job that hangs runs for 360 minutes."""
    limits = {name: job.get("timeout-minutes", 360) for name, job in jobs().items()}
    assert ("ci.yaml", "ci") in limits
    assert [name for name, minutes in limits.items() if minutes >= 360] == []


def test_jobs_that_need_the_git_history_fetch_it():
    for target in ("install-check", "release-check", "searches", "platforms"):
        checkouts = [job["steps"][0] for job in jobs().values() if f"make {target}" in str(job["steps"])]
        assert {step["with"].get("fetch-depth") for step in checkouts} == {0}, target
