"""The lock file, the version and the workflows agree with what they are derived from."""

import re
import runpy
import tomllib

import yaml
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

from quorate.version import IMAGE_TAG, VERSION
from tests.containers.sandbox import BASE, CONTAINERFILE
from tests.support.oracle import ROOT


def requirements(*groups):
    """Return what the package needs with all of its extras, and with these dependency groups."""
    config = tomllib.loads((ROOT / "pyproject.toml").read_text())
    wanted = [
        *config["build-system"]["requires"],
        *config["project"]["dependencies"],
        *(each for extra in config["project"]["optional-dependencies"].values() for each in extra),
        *(each for group in groups for each in config["dependency-groups"][group]),
    ]
    return map(Requirement, wanted)


def test_lock_file_pins_every_requirement_within_its_range():
    lines = [line for line in (ROOT / "requirements.lock").read_text().splitlines() if not line.startswith("#")]
    pins = [re.fullmatch(r"([\w-]+)==([\w.]+)( ; [^/]+)?", line) for line in lines]
    assert all(pins), "the lock file must hold only versions, and no URL or option"
    for requirement in requirements("compile", "dev", "site"):
        versions = [pin[2] for pin in pins if pin[1] == canonicalize_name(requirement.name)]
        assert versions, f"run `make lock`: {requirement}"
        assert all(each in requirement.specifier for each in versions), f"run `make lock`: {requirement}"


def test_manual_and_manifests_name_the_current_version():
    paths = [ROOT / "README.md", *ROOT.glob("docs/**/*.md"), *ROOT.glob("deploy/**/*.yaml")]
    text = "".join(path.read_text() for path in paths)
    assert set(re.findall(r"\b\d[\d.]+-quorate\.[\d.]+\d", text)) == {IMAGE_TAG}
    assert set(re.findall(r"(?:versions: Quorate|Quorate Version:) (\d\S+)", text)) == {VERSION}
    assert re.findall(r"^## (?!Unreleased$)(\S+)", (ROOT / "CHANGELOG.md").read_text(), re.MULTILINE)[0] == VERSION


def test_nightly_workflow_can_run_every_platform():
    workflow = yaml.safe_load((ROOT / ".github/workflows/nightly.yaml").read_text())
    stages = runpy.run_path(str(ROOT / "tools/release_check.py"))["platforms"]()
    assert workflow["jobs"]["platforms"]["strategy"]["matrix"]["stage"] == list(stages)


def test_packages_image_workflows_and_manual_name_one_python_version():
    required = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["requires-python"].removeprefix(">=")
    files = ["pyproject.toml", "packaging/client/pyproject.toml", "Makefile", "tools/backend.py", CONTAINERFILE]
    files += ["README.md", "docs/start/install.md", "tests/guests/system.sh", ".github/actions/prepare/action.yaml"]
    files += [f".github/workflows/{name}.yaml" for name in ("ci", "release", "scan")]
    for file in files:
        named = re.findall(r"python(?:-version)?[ :=>\"]*(3\.\d\d)", (ROOT / file).read_text(), re.IGNORECASE)
        assert set(named) == {required}, file


def test_image_names_the_debian_release_that_its_tests_use():
    text = (ROOT / CONTAINERFILE).read_text()
    assert re.findall(r"^(?:FROM |ARG BASE=)([^\s:]+:[^\s@]+)", text, re.MULTILINE) == [BASE]


def test_image_has_hashes_for_the_versions_of_the_lock_file():
    text = (ROOT / "deploy/container/requirements.txt").read_text().replace("\\\n", "")
    lines = [line for line in text.splitlines() if not line.startswith("#")]
    pins = [re.fullmatch(r"(([\w-]+)==[\w.]+)( ; [^/]+?)?( +--hash=sha256:\w{64})+", line) for line in lines]
    assert all(pins), "each line must hold a version with hashes, and no URL or option"
    assert {pin[1] for pin in pins} <= set((ROOT / "requirements.lock").read_text().split()), "run `make lock`"
    wanted = {canonicalize_name(each.name) for each in requirements("compile")}
    assert wanted <= {pin[2] for pin in pins}, "run `make lock`"


def test_every_job_that_can_publish_needs_the_owners_variable_and_the_attestation():
    jobs = yaml.safe_load((ROOT / ".github/workflows/release.yaml").read_text())["jobs"]
    del jobs["attest"]
    publishing = [job for job in jobs.values() if "permissions" in job or "secrets." in str(job)]
    variables = re.findall(r"^ *\| `(PUBLISH_\w+)`", (ROOT / "docs/develop/releasing.md").read_text(), re.MULTILINE)
    assert [job.get("if") for job in publishing] == [f"vars.{name} == 'true'" for name in variables]
    assert all("attest" in job["needs"] for job in publishing)
