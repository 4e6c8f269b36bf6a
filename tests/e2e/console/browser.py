"""Headless Chromium through its DevTools pipe: https://chromedevtools.github.io/devtools-protocol/.

with Browser() as browser:
    browser.open("http://127.0.0.1:8080/")
    assert browser.until("document.title")
"""

from __future__ import annotations

import base64
import fcntl
import itertools
import json
import os
import select
import shutil
import signal
import tempfile
import time
from pathlib import Path
from typing import Any

import pytest

NAMES = ("chromium", "chromium-browser", "google-chrome", "chrome")
FLAGS = (
    "--headless=new", "--no-sandbox", "--remote-debugging-pipe", "--disable-gpu", "--hide-scrollbars",
    "--no-first-run", "--disable-background-networking", "--disable-component-update", "--disable-dev-shm-usage",
    "--force-color-profile=srgb",
)  # fmt: skip
KEY_CODES = {"Enter": 13, "Escape": 27}  # without which a browser does nothing of its own
HIGH = 64  # descriptors from here on are not 3 and 4, which the browser reads and writes


def chromium() -> str | None:
    """Return the path of a Chromium, None where there is none."""
    return next((found for name in NAMES if (found := shutil.which(name))), None)


class Browser:
    """One browser with one window."""

    def __enter__(self) -> Browser:
        command = chromium()
        if command is None:
            pytest.skip("no Chromium is at hand (Debian's package is called chromium)")
        self._profile = tempfile.mkdtemp(prefix="quorate-browser-")
        quorate, theirs = os.pipe(), os.pipe()
        read, write = [fcntl.fcntl(each, fcntl.F_DUPFD, HIGH) for each in (quorate[0], theirs[1])]
        actions = [(os.POSIX_SPAWN_DUP2, read, 3), (os.POSIX_SPAWN_DUP2, write, 4)]
        quiet = os.open(os.devnull, os.O_RDWR)
        actions += [(os.POSIX_SPAWN_DUP2, quiet, number) for number in (0, 1, 2)]
        words = [command, *FLAGS, f"--user-data-dir={self._profile}", "about:blank"]
        self._pid = os.posix_spawn(command, words, dict(os.environ), file_actions=actions, setpgroup=0)
        for each in (quorate[0], theirs[1], read, write, quiet):
            os.close(each)
        self._to, self._from = quorate[1], theirs[0]
        self._numbers = itertools.count(1)
        self._buffer = b""
        self._session = ""
        self.problems: list[str] = []
        """What the page complained of: exceptions, and what its Content-Security-Policy has blocked."""
        self.questions: list[str] = []
        """What the page has asked in dialogs of the browser, all of which are answered with no."""
        target = next(each for each in self._call("Target.getTargets")["targetInfos"] if each["type"] == "page")
        attached = self._call("Target.attachToTarget", targetId=target["targetId"], flatten=True)
        self._session = attached["sessionId"]
        for domain in ("Page", "Runtime", "Log", "Network"):
            self._call(f"{domain}.enable")
        self.size(1280, 800)
        return self

    def __exit__(self, *_: object) -> None:
        os.killpg(self._pid, signal.SIGKILL)
        os.waitpid(self._pid, 0)
        os.close(self._to)
        os.close(self._from)
        shutil.rmtree(self._profile, ignore_errors=True)

    def _send(self, method: str, **params: Any) -> int:
        """Send a request, and return its number."""
        number = next(self._numbers)
        request = {"id": number, "method": method, "params": params}
        if self._session:
            request["sessionId"] = self._session
        data = json.dumps(request).encode() + b"\0"
        while data:
            data = data[os.write(self._to, data) :]
        return number

    def _call(self, method: str, **params: Any) -> Any:
        number = self._send(method, **params)
        while True:
            answer = self._receive(60)
            if answer.get("id") == number:
                assert "error" not in answer, f"{method}: {answer}"
                return answer["result"]

    def _receive(self, limit_s: float) -> dict[str, Any]:
        until_s = time.monotonic() + limit_s
        while b"\0" not in self._buffer:
            ready, _, _ = select.select([self._from], [], [], max(until_s - time.monotonic(), 0))
            assert ready, "the browser does not answer"
            data = os.read(self._from, 1 << 20)
            assert data, "the browser has ended"
            self._buffer += data
        line, self._buffer = self._buffer.split(b"\0", 1)
        message: dict[str, Any] = json.loads(line)
        if message.get("method") == "Runtime.exceptionThrown":
            details = message["params"]["exceptionDetails"]
            self.problems.append(details.get("exception", {}).get("description", details["text"]))
        elif message.get("method") == "Log.entryAdded" and message["params"]["entry"]["source"] == "security":
            self.problems.append(message["params"]["entry"]["text"])
        elif message.get("method") == "Page.javascriptDialogOpening":
            self.questions.append(message["params"]["message"])
            self._send("Page.handleJavaScriptDialog", accept=False)
        return message

    # -- What a person does

    def open(self, address: str) -> None:
        """Go to a page."""
        self._call("Page.navigate", url=address)

    def open_beside(self, address: str) -> None:
        """Open a page in another tab."""
        session, self._session = self._session, ""
        self._call("Target.createTarget", url=address, background=True)
        self._session = session

    def run(self, script: str) -> Any:
        """Return what an expression gives, once its promise is kept."""
        answer = self._call("Runtime.evaluate", expression=script, awaitPromise=True, returnByValue=True)
        assert "exceptionDetails" not in answer, answer["exceptionDetails"]["exception"].get("description")
        return answer["result"].get("value")

    def until(self, script: str, limit_s: float = 15) -> Any:
        """Wait until an expression gives something true, and return it."""
        until_s = time.monotonic() + limit_s
        while True:
            try:
                found = self.run(f"(found => found instanceof Node || found)({script})")
            except AssertionError:  # the page is being replaced
                found = None
            if found:
                return found
            assert time.monotonic() < until_s, (
                f"{script} stays {found}; the page: {self.run('document.body.innerText')}"
            )
            time.sleep(0.03)

    def click(self, text: str) -> None:
        """Press the button or follow the link that has this text, once it is there."""
        what = "[...document.querySelectorAll('dialog[open] button, button, a, [role=treeitem]')]"
        self.until(f"{what}.some(each => each.checkVisibility() && each.textContent.trim() === {json.dumps(text)})")
        self.run(
            f"{what}.find(each => each.checkVisibility() && each.textContent.trim() === {json.dumps(text)}).click()"
        )

    def double_click(self, text: str) -> None:
        """Click twice with the mouse, where a button of a dialog is before the first click."""
        button = (
            f"[...document.querySelectorAll('dialog button')].find(each => each.textContent === {json.dumps(text)})"
        )
        self.until(f"{button}?.getAnimations().length === 0")
        x, y = self.run(
            f"(box => [box.x + box.width * 0.8, box.y + box.height * 0.7])({button}.getBoundingClientRect())"
        )
        for count in (1, 2):
            for what in ("mousePressed", "mouseReleased"):
                self._call("Input.dispatchMouseEvent", type=what, x=x, y=y, button="left", clickCount=count)
            self.run("new Promise(done => setTimeout(done, 150))")

    def hover(self, x: float, y: float) -> None:
        """Move the mouse to a point of the window."""
        self._call("Input.dispatchMouseEvent", type="mouseMoved", x=x, y=y)

    def type(self, text: str) -> None:
        """Write into what has the focus."""
        self._call("Input.insertText", text=text)

    def press(self, key: str) -> None:
        """Press and release a key: a letter, or a name as ArrowDown."""
        text = {"text": key} if len(key) == 1 else {"text": "\r"} if key == "Enter" else {}
        what = {"key": key, "code": key, "windowsVirtualKeyCode": KEY_CODES.get(key, 0)}
        self._call("Input.dispatchKeyEvent", type="keyDown", **what, **text)
        self._call("Input.dispatchKeyEvent", type="keyUp", **what)

    def size(self, width: int, height: int, scale: float = 1) -> None:
        """Make the window so large."""
        self._call(
            "Emulation.setDeviceMetricsOverride", width=width, height=height, deviceScaleFactor=scale, mobile=False
        )

    def dark(self, dark: bool) -> None:
        """Prefer dark or light colours."""
        features = [{"name": "prefers-color-scheme", "value": "dark" if dark else "light"}]
        self._call("Emulation.setEmulatedMedia", features=features)

    def picture(self, path: str | Path, form: str = "png", quality: int | None = None) -> None:
        """Save what the window shows."""
        options = {"quality": quality} if quality else {}
        data = self._call("Page.captureScreenshot", format=form, **options)["data"]
        Path(path).write_bytes(base64.b64decode(data))
