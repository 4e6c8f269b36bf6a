"""Headless Chromium through its DevTools pipe: https://chromedevtools.github.io/devtools-protocol/.

with Browser() as browser:
    browser.open("http://127.0.0.1:8080/")
    assert browser.until("document.title")
"""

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

# The headless shell has the same engine, and needs less CPU time because it has no user interface.
EXECUTABLES = ("chromium-headless-shell", "chromium", "chromium-browser", "google-chrome", "chrome")
# Chromium features to disable, because they start extra processes or slow down each page load. Chromium ignores feature
# names that it does not know.
COSTLY_FEATURES = (
    "BackForwardCache", "RenderDocument", "SpareRendererForSitePerProcess", "OptimizationHints", "Translate",
    "WebUIOmniboxPopup", "WebUIOmniboxAimPopup", "InitialWebUI", "WebUIReloadButton", "PreloadTopChromeWebUI",
)  # fmt: skip
FLAGS = (
    "--headless=new", "--no-sandbox", "--remote-debugging-pipe", "--disable-gpu", "--hide-scrollbars",
    "--no-first-run", "--disable-background-networking", "--disable-component-update", "--disable-dev-shm-usage",
    "--force-color-profile=srgb", "--disable-extensions", "--disable-site-isolation-trials", "--in-process-gpu",
    "--disable-software-rasterizer", "--disable-sync", f"--disable-features={','.join(COSTLY_FEATURES)}",
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
)  # fmt: skip
KEY_CODES = {"Enter": 13, "Escape": 27}  # without a key code, the browser skips the key's default action
DOUBLE_CLICK_MS = 500  # the usual upper limit for the time between the two clicks
FIRST_SPARE_FD = 64  # well above descriptors 3 and 4, which Chromium uses for the DevTools pipe


def chromium() -> str | None:
    """Return the path of Chromium, or None if it is not installed."""
    return next((found for name in EXECUTABLES if (found := shutil.which(name))), None)


class Browser:
    """One browser with one window."""

    def __enter__(self) -> Browser:
        command = chromium()
        if command is None:
            pytest.skip("Chromium is not installed (Debian's package is called chromium)")
        self._profile = tempfile.mkdtemp(prefix="quorate-browser-")
        to_browser, from_browser = os.pipe(), os.pipe()
        read, write = [fcntl.fcntl(each, fcntl.F_DUPFD, FIRST_SPARE_FD) for each in (to_browser[0], from_browser[1])]
        actions = [(os.POSIX_SPAWN_DUP2, read, 3), (os.POSIX_SPAWN_DUP2, write, 4)]
        devnull = os.open(os.devnull, os.O_RDWR)
        actions += [(os.POSIX_SPAWN_DUP2, devnull, number) for number in (0, 1, 2)]
        args = [command, *FLAGS, f"--user-data-dir={self._profile}", "about:blank"]
        self._pid = os.posix_spawn(command, args, dict(os.environ), file_actions=actions, setpgroup=0)
        for each in (to_browser[0], from_browser[1], read, write, devnull):
            os.close(each)
        self._to, self._from = to_browser[1], from_browser[0]
        self._numbers = itertools.count(1)
        self._buffer = b""
        self._session = ""
        self.problems: list[str] = []
        """The page's uncaught exceptions and Content-Security-Policy violations."""
        self.confirmations: list[str] = []
        """The texts of the page's confirm() dialogs. Every dialog is dismissed."""
        target = next(each for each in self._call("Target.getTargets")["targetInfos"] if each["type"] == "page")
        attached = self._call("Target.attachToTarget", targetId=target["targetId"], flatten=True)
        self._session = attached["sessionId"]
        for domain in ("Page", "Runtime", "Log"):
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
        """Send a DevTools request, and return its ID."""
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
            response = self._receive(60)
            if response.get("id") == number:
                assert "error" not in response, f"{method}: {response}"
                return response["result"]

    def _receive(self, limit_s: float) -> dict[str, Any]:
        deadline_s = time.monotonic() + limit_s
        while b"\0" not in self._buffer:
            ready, _, _ = select.select([self._from], [], [], max(deadline_s - time.monotonic(), 0))
            assert ready, "the browser does not respond"
            data = os.read(self._from, 1 << 20)
            assert data, "the browser has exited"
            self._buffer += data
        line, self._buffer = self._buffer.split(b"\0", 1)
        message: dict[str, Any] = json.loads(line)
        if message.get("method") == "Runtime.exceptionThrown":
            details = message["params"]["exceptionDetails"]
            self.problems.append(details.get("exception", {}).get("description", details["text"]))
        elif message.get("method") == "Log.entryAdded" and message["params"]["entry"]["source"] == "security":
            self.problems.append(message["params"]["entry"]["text"])
        elif message.get("method") == "Page.javascriptDialogOpening":
            self.confirmations.append(message["params"]["message"])
            self._send("Page.handleJavaScriptDialog", accept=False)
        return message

    # -- User actions

    def open(self, address: str) -> None:
        """Go to a page."""
        self._call("Page.navigate", url=address)

    def reload(self) -> None:
        """Start to reload the page."""
        self._call("Page.reload")

    def run_on_load(self, script: str) -> None:
        """Run a script in every page that is loaded from now on, before the page's own scripts."""
        self._call("Page.addScriptToEvaluateOnNewDocument", source=script)

    def open_tab(self, address: str) -> None:
        """Open a page in another tab."""
        session, self._session = self._session, ""
        self._call("Target.createTarget", url=address, background=True)
        self._session = session

    def run(self, script: str) -> Any:
        """Evaluate a JavaScript expression and return its value. A promise is awaited."""
        response = self._call("Runtime.evaluate", expression=script, awaitPromise=True, returnByValue=True)
        assert "exceptionDetails" not in response, response["exceptionDetails"]["exception"].get("description")
        return response["result"].get("value")

    def until(self, script: str, limit_s: float = 30) -> Any:
        """Wait until a JavaScript expression is truthy, and return its value."""
        deadline_s = time.monotonic() + limit_s
        while True:
            try:
                found = self.run(f"(found => found instanceof Node || found)({script})")
            except AssertionError:  # the browser is navigating to another page
                found = None
            if found:
                return found
            assert time.monotonic() < deadline_s, (
                f"{script} stays {found}; the page: {self.run('document.body.innerText')}"
            )
            time.sleep(0.05)

    def click(self, text: str) -> None:
        """Wait for a visible button or link with this text, and click it."""
        what = "[...document.querySelectorAll('dialog[open] button, button, a, [role=treeitem]')]"
        target = f"{what}.find(each => each.textContent.trim() === {json.dumps(text)} && each.checkVisibility())"
        # Find and click the element in one script, because the page could replace the element between two scripts.
        self.until(f"(target => (target?.click(), target))({target})")

    def double_click(self, text: str) -> None:
        """Double-click a dialog's main button. The second click aims at the button that replaces it, even if it moved.

        Animations are paused, so that the time between the clicks is DOUBLE_CLICK_MS on a host of any speed.
        """
        button = "document.querySelector('dialog[open] .main')"
        self.until(f"{button}?.textContent === {json.dumps(text)} && !{button}.getAnimations().length")
        self._call("Animation.setPlaybackRate", playbackRate=0)
        try:
            for count in (1, 2):
                box = self.run(f"(window.clicked = {button}).getBoundingClientRect().toJSON()")
                at = {"x": box["x"] + box["width"] / 2, "y": box["y"] + box["height"] / 2}
                for what in ("mousePressed", "mouseReleased"):
                    self._call("Input.dispatchMouseEvent", type=what, **at, button="left", clickCount=count)
                if count == 1:
                    self.until(f"!clicked.isConnected && {button}")
                    self.run(f"{button}.getAnimations().forEach(each => each.currentTime = {DOUBLE_CLICK_MS})")
        finally:
            self._call("Animation.setPlaybackRate", playbackRate=1)
        self.run("new Promise(done => setTimeout(done, 150))")  # lets a request of the second click arrive

    def hover(self, x: float, y: float) -> None:
        """Move the mouse to a point of the window."""
        self._call("Input.dispatchMouseEvent", type="mouseMoved", x=x, y=y)

    def type(self, text: str) -> None:
        """Type text into the focused element."""
        self._call("Input.insertText", text=text)

    def paste(self, text: str) -> None:
        """Put text on the clipboard, and paste it into the focused element."""
        copy = f"event => (event.clipboardData.setData('text/plain', {json.dumps(text)}), event.preventDefault())"
        copy += " || event.stopPropagation()"  # the page does not see another program's copy
        script = f"addEventListener('copy', {copy}, {{once: true, capture: true}}); document.execCommand('copy')"
        self._call("Runtime.evaluate", expression=script, userGesture=True)
        self.command("paste")

    def command(self, name: str) -> None:
        """Run an editing command, such as cut or undo, as its shortcut does."""
        self._call("Input.dispatchKeyEvent", type="keyDown", commands=[name])

    def press(self, key: str) -> None:
        """Press and release a key, given as a letter or as a name such as ArrowDown."""
        text = {"text": key} if len(key) == 1 else {"text": "\r"} if key == "Enter" else {}
        what = {"key": key, "code": key, "windowsVirtualKeyCode": KEY_CODES.get(key, 0)}
        self._call("Input.dispatchKeyEvent", type="keyDown", **what, **text)
        self._call("Input.dispatchKeyEvent", type="keyUp", **what)

    def size(self, width: int, height: int, scale: float = 1) -> None:
        """Resize the window."""
        self._call(
            "Emulation.setDeviceMetricsOverride", width=width, height=height, deviceScaleFactor=scale, mobile=False
        )

    def download_to(self, folder: Path) -> None:
        self._call("Page.setDownloadBehavior", behavior="allow", downloadPath=str(folder))

    def dark(self, dark: bool) -> None:
        """Set whether the browser asks pages for their dark or their light colour scheme."""
        features = [{"name": "prefers-color-scheme", "value": "dark" if dark else "light"}]
        self._call("Emulation.setEmulatedMedia", features=features)

    def picture(self, path: str | Path, form: str = "png", quality: int | None = None) -> None:
        """Save a screenshot of the window."""
        options = {"quality": quality} if quality else {}
        data = self._call("Page.captureScreenshot", format=form, **options)["data"]
        Path(path).write_bytes(base64.b64decode(data))
