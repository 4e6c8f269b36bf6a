"""The console's pictures in docs/pictures, of three members with a small Kubernetes in them: make pictures.

They are taken after some minutes of work, so that the graphs have something to show.
"""

from __future__ import annotations

import argparse
import itertools
import math
import random
import threading
import time
from pathlib import Path

from quorate.client import BlockingClient
from tests.e2e.cluster.harness import cluster
from tests.e2e.console.browser import Browser
from tests.e2e.console.kubernetes import objects
from tests.e2e.console.serving import console
from tests.support.oracle import ROOT

FOLDER = ROOT / "docs/pictures"
WIDTH, HEIGHT, SCALE = 1200, 760, 1.5
PLACES = {
    "overview": (
        "#/overview",
        "document.querySelectorAll('.chart').length && document.querySelector('h1').innerText === 'No problems found'",
    ),
    "keys": ("#/keys?key=/registry/deployments/shop/cart", "document.querySelector('pre')"),
    "space": ("#/space", "document.querySelectorAll('.tile').length > 5"),
}


def work(endpoints: str, ended: threading.Event) -> None:
    """Write and read in waves, as a cluster's day goes."""
    chance = random.Random(1)
    data = list(objects())
    with BlockingClient(endpoints) as client:
        for step in itertools.count():
            key, value = chance.choice(data)
            client.put(key, value)
            for _ in range(3):
                client.get(key)
            if ended.wait(0.02 + 0.02 * math.sin(step / 900) ** 2):
                return


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--minutes", type=float, default=5)
    minutes = parser.parse_args().minutes
    FOLDER.mkdir(exist_ok=True)
    ended = threading.Event()
    with cluster(["quorate"] * 3, ["--autopilot"]) as members, Browser() as browser:
        endpoints = ",".join([member.endpoint for member in members.members])
        with BlockingClient(endpoints) as client:
            for key, value in objects():
                client.put(key, value)
        worker = threading.Thread(target=work, args=(endpoints, ended))
        worker.start()
        try:
            with console(endpoints) as served:
                time.sleep(60 * minutes)
                browser.open(served.next_address())
                browser.until("document.querySelector('nav')")
                take(browser)
        finally:
            ended.set()
            worker.join()


def take(browser: Browser) -> None:
    """Save each page in both colours."""
    browser.size(WIDTH, HEIGHT, SCALE)
    for name, (place, there) in PLACES.items():
        browser.run(f"location.hash = {place!r}")
        browser.until(there)
        for dark in (False, True):
            browser.dark(dark)
            time.sleep(0.5)  # what moves comes to rest
            path = Path(FOLDER / f"console-{name}-{'dark' if dark else 'light'}.webp")
            browser.picture(path, "webp", 70)
            print(f"{path.relative_to(ROOT)}: {path.stat().st_size} bytes", flush=True)


if __name__ == "__main__":
    main()
