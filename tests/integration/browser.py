"""A real browser, without a window: `browse` loads a page once, and a `Tab` is used as a person would."""

import asyncio
import base64
import contextlib
import itertools
import json
import os
import shutil
import socket
import tempfile
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from .waiting import eventually

#: How long the programs of a page run, by the browser's own clock.
RUN_MS = 7_000
LONGEST_S = 90.0

_OPTIONS = (
    "--headless", "--disable-gpu", "--disable-quic", "--no-first-run", "--disable-background-networking",
    "--disable-component-update", "--disable-sync",
)  # fmt: skip


def _command() -> list[str]:
    program = os.environ.get("CRDTKV_BROWSER") or shutil.which("chromium")
    if program is None:
        pytest.skip("there is no chromium: install it, or name a browser like it in CRDTKV_BROWSER")
    return [program, *_OPTIONS, *(["--no-sandbox"] if os.geteuid() == 0 else [])]  # it does not run as root otherwise


async def browse(url: str, *options: str) -> tuple[str, str]:
    """Open a page; return its elements as HTML, and the errors of its programs."""
    options += ("--enable-logging=stderr", f"--virtual-time-budget={RUN_MS}")
    with tempfile.TemporaryDirectory() as profile:
        process = await asyncio.create_subprocess_exec(
            *_command(), f"--user-data-dir={profile}", *options, "--dump-dom", url,
            stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.PIPE,
        )  # fmt: skip
        try:
            async with asyncio.timeout(LONGEST_S):
                out, err = await process.communicate()
        except TimeoutError:
            process.kill()
            _, err = await process.communicate()
            raise AssertionError(f"the browser did not end: {err[-2000:].decode()}") from None
    return out.decode(), "\n".join(line for line in err.decode().splitlines() if "CONSOLE" in line)


async def picture(url: str, file: Path, width: int, height: int, *options: str) -> None:
    """Save what a page looks like."""
    await browse(url, f"--window-size={width},{height}", "--hide-scrollbars", f"--screenshot={file}", *options)


class Tab:
    """One tab, driven over the DevTools protocol. `errors` are the exceptions and policy violations of its pages."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader, self._writer = reader, writer
        self._numbers = itertools.count(1)
        self._session: dict[str, str] = {}
        self.errors: list[str] = []

    async def attach(self) -> None:
        target = await self.call("Target.createTarget", url="about:blank")
        self._session = await self.call("Target.attachToTarget", **target, flatten=True)
        await self.call("Runtime.enable")
        await self.call("Log.enable")
        await self.resize(1440, 900)

    async def call(self, method: str, **parameters: Any) -> Any:
        number = next(self._numbers)
        request = {"id": number, "method": method, "params": parameters, **self._session}
        self._writer.write(json.dumps(request).encode() + b"\0")
        async with asyncio.timeout(LONGEST_S):
            while (message := json.loads((await self._reader.readuntil(b"\0"))[:-1])).get("id") != number:
                told = message.get("params", {})
                if "exceptionDetails" in told or told.get("entry", {}).get("source") == "security":
                    self.errors.append(json.dumps(told))
        if "error" in message:
            raise ConnectionError(f"{method}: {message['error']}")
        return message["result"]

    async def evaluate(self, script: str) -> Any:
        """Return the value of an expression; None while the tab changes its page."""
        try:
            result = await self.call("Runtime.evaluate", expression=script, returnByValue=True, awaitPromise=True)
        except ConnectionError:
            return None
        assert "exceptionDetails" not in result, result
        return result["result"].get("value")

    async def open(self, url: str) -> None:
        """Load a page anew, also if only its fragment differs."""
        for address in ("about:blank", url):
            await self.call("Page.navigate", url=address)

    async def text(self, selector: str = "body") -> str:
        """Return the visible text of an element, with single spaces."""
        return " ".join(
            (await self.evaluate(f"document.querySelector({json.dumps(selector)})?.innerText") or "").split()
        )

    async def shows(self, *texts: str, within: str = "body") -> str:
        """Wait until an element shows all these texts, and return its text."""
        return await eventually(lambda: self.text(within), lambda shown: all(text in shown for text in texts))

    async def _with(self, selector: str, text: str, action: str) -> Any:
        """Wait for the first visible element with a text, and run a script on it, `found`, in the same moment."""
        script = f"""(() => {{
            const found = [...document.querySelectorAll({json.dumps(selector)})]
                .find((one) => one.checkVisibility() && one.textContent.includes({json.dumps(text)}));
            if (found) {{ {action} }}
        }})()"""
        return await eventually(lambda: self.evaluate(script), bool)

    async def point(self, selector: str, across: float) -> None:
        """Move the pointer over an element, to this share of its width."""
        box = await self._with(selector, "", "return found.getBoundingClientRect().toJSON()")
        place = {"x": box["x"] + across * box["width"], "y": box["y"] + box["height"] / 2}
        await self.call("Input.dispatchMouseEvent", type="mouseMoved", **place)

    async def click(self, selector: str, text: str = "") -> None:
        """Click an element itself rather than its place, which a refresh may change."""
        await self._with(selector, text, "found.focus(); found.click(); return true")

    async def enter(self, selector: str, text: str) -> None:
        """Replace the text of an input, and press Enter."""
        await self.click(selector)
        await self.evaluate("document.activeElement.select()")
        await self.call("Input.insertText", text=text)
        await self.call("Input.dispatchKeyEvent", type="keyDown", key="Enter", text="\r", windowsVirtualKeyCode=13)

    async def resize(self, width: int, height: int, scale: float = 1) -> None:
        size = {"width": width, "height": height, "deviceScaleFactor": scale, "mobile": False}
        await self.call("Emulation.setDeviceMetricsOverride", **size)

    async def prefer(self, scheme: str) -> None:
        await self.call("Emulation.setEmulatedMedia", features=[{"name": "prefers-color-scheme", "value": scheme}])

    async def picture(self, file: Path) -> None:
        await self.evaluate("new Promise((drawn) => requestAnimationFrame(() => requestAnimationFrame(drawn)))")
        await asyncio.to_thread(file.write_bytes, base64.b64decode((await self.call("Page.captureScreenshot"))["data"]))


@contextlib.asynccontextmanager
async def opened_tab() -> AsyncIterator[Tab]:
    """Start a browser with one tab. It reads the protocol from descriptor 3 and writes it to 4, so it opens no port."""
    command = _command()
    mine, its = socket.socketpair()
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as profile:
        with its:
            process = await asyncio.create_subprocess_exec(
                "sh", "-c", 'exec "$@" 3<&0 4>&0 </dev/null', "sh", *command, f"--user-data-dir={profile}",
                "--remote-debugging-pipe", "--hide-scrollbars",
                stdin=its, stdout=asyncio.subprocess.DEVNULL, stderr=asyncio.subprocess.DEVNULL,
            )  # fmt: skip
        reader, writer = await asyncio.open_connection(sock=mine, limit=1 << 26)
        try:
            tab = Tab(reader, writer)
            await tab.attach()
            yield tab
        finally:
            writer.close()  # the browser ends when its pipe does
            try:
                await asyncio.wait_for(process.wait(), LONGEST_S)
            except TimeoutError:
                process.kill()
