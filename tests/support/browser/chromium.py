"""A real Chromium, controlled through the DevTools protocol over a pipe.

Set `MNEMOLOG_TEST_CHROMIUM` to its path, or it is looked up on the PATH. All waits poll for a condition.
"""

from __future__ import annotations

import base64
import itertools
import json
import os
import shutil
import signal
import threading
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Self

import pytest

from tests.support.waiting import until

_NAMES = ("chromium", "chromium-browser", "google-chrome")
_QUIET = ("--headless=new", "--disable-gpu", "--disable-quic", "--no-first-run", "--no-default-browser-check")
_QUIET += ("--disable-background-networking", "--disable-component-update", "--disable-sync", "--disable-extensions")
_QUIET += ("--disable-dev-shm-usage", "--mute-audio", "--hide-scrollbars", "--force-color-profile=srgb")
_ALONE = ("--host-resolver-rules=MAP * ~NOTFOUND , EXCLUDE 127.0.0.1 , EXCLUDE localhost",)
"""Restricts the browser to this machine."""
_TIMEOUT = 15.0
_ASKED = "Network.requestWillBeSent"
_PAUSE = 0.03
_GUARD_CLICK = """(one, at) => {
    const guard = new AbortController();
    let isMissed = null;
    const check = (event) => {
        const { x, y } = one.getBoundingClientRect();
        isMissed ??= (x !== at.x || y !== at.y) && !one.contains(event.target);
        if (isMissed) event.preventDefault(), event.stopImmediatePropagation();
    };
    for (const type of ["pointerdown", "mousedown", "pointerup", "mouseup", "click", "dblclick"])
        addEventListener(type, check, { capture: true, signal: guard.signal });
    window.endGuard = () => (guard.abort(), isMissed);
}"""
"""Discards the next click if its element has moved away. `endGuard` returns whether that happened."""


def program() -> str:
    """Return the path to Chromium, or skip the test if it is not installed."""
    named = os.environ.get("MNEMOLOG_TEST_CHROMIUM")
    found = named or next(filter(None, map(shutil.which, _NAMES)), None)
    if found is None:
        pytest.skip("there is no Chromium on the PATH: Debian's package is `chromium`")
    return found


class Chromium:
    """A browser instance with its own profile."""

    def __init__(self, profile: Path) -> None:
        root = ["--no-sandbox"] if os.geteuid() == 0 else []  # the sandbox does not work as root
        path = program()
        to_read, writes = os.pipe()
        reads, to_write = os.pipe()
        ours = [(os.POSIX_SPAWN_OPEN, number, os.devnull, os.O_RDWR, 0) for number in range(3)]
        # Chromium reads descriptor 3 and writes 4. The pipes may already have these numbers, so move them first.
        free = max(to_read, to_write, 4) + 1
        theirs = [(to_read, free), (to_write, free + 1), (free, 3), (free + 1, 4)]
        moves = [(os.POSIX_SPAWN_DUP2, one, other) for one, other in theirs]
        arguments = [path, *_QUIET, *_ALONE, *root, "--remote-debugging-pipe", f"--user-data-dir={profile}"]
        self._pid = os.posix_spawn(
            path, [*arguments, "about:blank"], os.environ, file_actions=[*ours, *moves], setpgroup=0
        )
        os.close(to_read)
        os.close(to_write)
        self._out = os.fdopen(writes, "wb", buffering=0)
        self._in = os.fdopen(reads, "rb")
        self._numbers = itertools.count(1)
        self._answers: dict[int, dict[str, Any]] = {}
        self._tabs: dict[str, Tab] = {}
        self._heard = threading.Condition()
        self._listening = threading.Thread(target=self._listen, daemon=True)
        self._listening.start()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        """Stop the browser and its child processes."""
        os.killpg(self._pid, signal.SIGTERM)
        deadline = time.monotonic() + 5
        while os.waitpid(self._pid, os.WNOHANG) == (0, 0):
            if time.monotonic() > deadline:
                os.killpg(self._pid, signal.SIGKILL)
            time.sleep(_PAUSE)
        self._out.close()
        self._listening.join()
        self._in.close()

    def ask(self, method: str, session: str | None = None, /, **parameters: Any) -> dict[str, Any]:
        """Send a DevTools command to the browser or a tab. Raises AssertionError if it fails."""
        number = next(self._numbers)
        said = {"id": number, "method": method, "params": parameters, **({"sessionId": session} if session else {})}
        self._out.write(json.dumps(said).encode() + b"\0")
        with self._heard:
            assert self._heard.wait_for(lambda: number in self._answers, _TIMEOUT), f"{method} is not answered"
            answer = self._answers.pop(number)
        assert "error" not in answer, f"{method}: {answer['error']['message']}"
        result: dict[str, Any] = answer["result"]
        return result

    def tab(self, url: str = "about:blank", *, width: int = 1280, height: int = 860) -> Tab:
        """Open a tab."""
        target = self.ask("Target.createTarget", url="about:blank")["targetId"]
        session = self.ask("Target.attachToTarget", targetId=target, flatten=True)["sessionId"]
        tab = self._tabs[session] = Tab(self, session)
        for domain in ("Page", "Runtime", "Network", "Log"):
            tab.ask(f"{domain}.enable")
        tab.size(width, height)
        if url != "about:blank":
            tab.go(url)
        return tab

    def _listen(self) -> None:
        buffer = b""
        while chunk := os.read(self._in.fileno(), 1 << 16):
            *whole, buffer = (buffer + chunk).split(b"\0")
            for text in whole:
                said = json.loads(text)
                with self._heard:
                    if "id" in said:
                        self._answers[said["id"]] = said
                    elif (tab := self._tabs.get(said.get("sessionId", ""))) is not None:
                        tab.events.append((said["method"], said["params"]))
                    self._heard.notify_all()


KEYS: Mapping[str, tuple[str, int]] = {
    "Enter": ("\r", 13),
    "Escape": ("", 27),
    "Tab": ("\t", 9),
    "ArrowDown": ("", 40),
    "ArrowUp": ("", 38),
    "ArrowLeft": ("", 37),
    "ArrowRight": ("", 39),
    "End": ("", 35),
    "Home": ("", 36),
    " ": (" ", 32),
}


class Tab:
    """One page, which tests read, click and type into like a user."""

    def __init__(self, browser: Chromium, session: str) -> None:
        self._browser, self._session = browser, session
        self.events: list[tuple[str, dict[str, Any]]] = []

    def ask(self, method: str, **parameters: Any) -> dict[str, Any]:
        return self._browser.ask(method, self._session, **parameters)

    def size(self, width: int, height: int) -> None:
        self.ask("Emulation.setDeviceMetricsOverride", width=width, height=height, deviceScaleFactor=1, mobile=False)

    def media(self, **features: str) -> None:
        """Emulate media features, such as `prefers_color_scheme="dark"`."""
        named = [{"name": name.replace("_", "-"), "value": value} for name, value in features.items()]
        self.ask("Emulation.setEmulatedMedia", features=named)

    def go(self, url: str) -> None:
        self.ask("Page.navigate", url=url)

    def eval(self, script: str) -> Any:
        """Evaluate an expression in the page, awaiting promises, and return its JSON value."""
        found = self.ask("Runtime.evaluate", expression=script, returnByValue=True, awaitPromise=True)
        assert "exceptionDetails" not in found, found["exceptionDetails"]
        return found["result"].get("value")

    def until(self, script: str, seconds: float = _TIMEOUT) -> Any:
        """Wait until an expression is truthy, and return it. Errors during navigation are retried."""
        plain = f"Promise.resolve({script}).then((found) => (found instanceof Node ? true : found))"

        def evaluate() -> Any:
            try:
                return self.eval(plain)
            except AssertionError:
                return None

        return until(evaluate, _PAUSE, timeout=seconds, explain=lambda: f"never so: {script}\n{self.text()}")

    def text(self) -> str:
        return str(self.eval("document.body?.innerText ?? ''"))

    def see(self, text: str, seconds: float = _TIMEOUT) -> None:
        """Wait until a text is visible."""
        self.until(f"document.body?.innerText.includes({json.dumps(text)})", seconds)

    def click(self, text: str, kind: str = "a, button, summary, [role=row], [role=option], li", times: int = 1) -> None:
        """Click the smallest matching element that contains this text."""
        found = f"[...document.querySelectorAll({json.dumps(kind)})]"
        usable = "one.checkVisibility() && !one.disabled && !one.closest('[inert]')"
        fits = f"{usable} && one.innerText.includes({json.dumps(text)})"
        shortest = "sort((a, b) => a.innerText.length - b.innerText.length)[0]"
        self.press_on(f"{found}.filter((one) => {fits}).{shortest}", times)

    def press_on(self, element: str, times: int = 1) -> None:
        """Click the centre of the element that an expression returns. With `times=2`, make a double click.

        A live page may move the element before the mouse arrives. That click is then discarded, and we aim again.
        """
        place = (
            f"(() => {{ const one = {element}; if (!one) return null; one.scrollIntoView({{ block: 'nearest' }});"
            f" const at = one.getBoundingClientRect(); ({_GUARD_CLICK})(one, at);"
            " return { x: at.x + Math.min(at.width / 2, 60), y: at.y + at.height / 2 }; })()"
        )
        while True:
            at = self.until(place)
            for count in range(1, times + 1):
                self.click_at(at, count)
            if not self.until("[Boolean(window.endGuard?.())]")[0]:  # `until` survives a click that loads a page.
                return

    def click_at(self, point: Mapping[str, float], count: int = 1) -> None:
        """Click a point. The second click of a double click has the `count` 2."""
        for kind in ("mousePressed", "mouseReleased"):
            self.ask("Input.dispatchMouseEvent", type=kind, button="left", clickCount=count, **point)

    def read(self, selector: str) -> list[str]:
        """Return the visible text of each matching element."""
        return list(self.eval(f"[...document.querySelectorAll({json.dumps(selector)})].map((one) => one.innerText)"))

    def key(self, *names: str) -> None:
        for name in names:
            text, code = KEYS.get(name, (name, ord(name[0].upper())))
            said = {"key": name, "windowsVirtualKeyCode": code}
            self.ask("Input.dispatchKeyEvent", type="keyDown", text=text, **said)
            self.ask("Input.dispatchKeyEvent", type="keyUp", **said)

    def write(self, text: str) -> None:
        """Type a text into the focused element."""
        self.ask("Input.insertText", text=text)

    def picture(self, path: Path) -> None:
        """Save a screenshot."""
        path.write_bytes(base64.b64decode(self.ask("Page.captureScreenshot", format="png")["data"]))

    def asked(self) -> list[str]:
        """Return the URLs that the page has requested."""
        return [said["request"]["url"] for name, said in self.events if name == _ASKED]

    def until_answered(self, beginning: str, count: int) -> list[int]:
        """Wait for `count` responses from URLs with this prefix. Return their statuses, including blocked ones."""

        def list_statuses() -> list[int]:
            events = list(self.events)
            asked = {said["requestId"]: said["request"]["url"] for name, said in events if name == _ASKED}
            told = [said for name, said in events if name == "Network.responseReceivedExtraInfo"]
            return [one["statusCode"] for one in told if asked.get(one["requestId"], "").startswith(beginning)]

        return until(list_statuses, _PAUSE, accept=lambda found: len(found) >= count, timeout=_TIMEOUT)

    def troubles(self) -> list[str]:
        """Return the page's policy violations and script errors."""
        logged = [said["entry"]["text"] for name, said in self.events if name == "Log.entryAdded"]
        raised = [str(said["exceptionDetails"]) for name, said in self.events if name == "Runtime.exceptionThrown"]
        return [text for text in logged if "Content Security Policy" in text or "Trusted" in text] + raised
