"""Takes the console screenshots in docs/pictures (`make screenshots`), on three members with sample Kubernetes data.

A workload runs for some minutes first, so that the charts have data.
"""

import argparse
import itertools
import math
import random
import threading
import time
from pathlib import Path

from quorate.client import BlockingClient
from tests.e2e.console.browser import Browser
from tests.e2e.console.kubernetes import objects
from tests.e2e.console.serving import console
from tests.support.cluster import cluster
from tests.support.oracle import ROOT

FOLDER = ROOT / "docs/pictures"
WIDTH, HEIGHT, SCALE = 1400, 800, 1.25
PAGES = {
    "overview": (
        "#/overview",
        "document.querySelectorAll('.chart').length && document.querySelector('h1').innerText === 'No problems found'",
    ),
    "keys": (
        "#/keys?key=/registry/deployments/shop/cart",
        "document.querySelector('pre') && document.querySelector('.tree [aria-selected]')",
    ),
    "space": ("#/space", "document.querySelectorAll('.tile').length > 5"),
    "member": ("#/members?id={member}", "document.querySelector('.panels')"),
}


def generate_load(endpoints: str, stop: threading.Event) -> None:
    """Write and read at a rate that rises and falls, until `stop` is set."""
    rng = random.Random(1)
    data = list(objects())
    with BlockingClient(endpoints) as client:
        for step in itertools.count():
            key, value = rng.choice(data)
            client.put(key, value)
            for _ in range(3):
                client.get(key)
            if stop.wait(0.02 + 0.02 * math.sin(step / 900) ** 2):
                return


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--minutes", type=float, default=5)
    minutes = parser.parse_args().minutes
    FOLDER.mkdir(exist_ok=True)
    stop = threading.Event()
    with cluster(["quorate"] * 3, ["--autopilot"]) as members, Browser() as browser:
        endpoints = ",".join([member.endpoint for member in members.members])
        with BlockingClient(endpoints) as client:
            for key, value in objects():
                client.put(key, value)
        follower = members.followers()[0]
        worker = threading.Thread(target=generate_load, args=(follower.endpoint, stop))
        worker.start()
        try:
            with console(endpoints) as served:
                time.sleep(60 * minutes)
                browser.open(served.next_address())
                browser.until("document.querySelector('nav')")
                take_screenshots(browser, members.id_of(follower))
        finally:
            stop.set()
            worker.join()


def take_screenshots(browser: Browser, member_id: str) -> None:
    """Save a screenshot of each page in the light and the dark theme."""
    browser.size(WIDTH, HEIGHT, SCALE)
    for name, (fragment, loaded) in PAGES.items():
        browser.run(f"location.hash = {fragment.format(member=member_id)!r}")
        browser.until(loaded)
        for dark in (False, True):
            browser.dark(dark)
            time.sleep(0.5)  # let CSS transitions finish
            path = Path(FOLDER / f"console-{name}-{'dark' if dark else 'light'}.webp")
            browser.picture(path, "webp", 70)
            print(f"{path.relative_to(ROOT)}: {path.stat().st_size} bytes", flush=True)


if __name__ == "__main__":
    main()
