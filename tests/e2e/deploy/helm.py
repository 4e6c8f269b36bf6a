"""Finds Helm, and renders the chart."""

import shutil
import subprocess
from pathlib import Path

import pytest
import yaml

from tests.support.oracle import CACHE, ROOT

CHART = ROOT / "deploy/helm/etcd"


def helm_path():
    found = shutil.which(CACHE / "helm/bin/helm") or shutil.which("helm")
    return Path(found or pytest.skip("Helm is not installed; `make helm` does it"))


def helm(*words, values="", status=0):
    done = subprocess.run([helm_path(), *words, "-f", "-"], input=values, capture_output=True, text=True, check=False)
    assert done.returncode == status, done.stdout + done.stderr
    return done.stderr if status else done.stdout


def render(values="", chart=CHART, flags=()):
    """Return the objects of the release "app" by kind and name."""
    image = "--set=image.repository=quorate,etcd.image.repository=quorate"
    objects = filter(None, yaml.safe_load_all(helm("template", "app", chart, "-n", "ns", image, *flags, values=values)))
    return {(each["kind"], each["metadata"]["name"]): each for each in objects}
