"""`ClientThread` as 0.2.0 offered it in `crdtkv.sync`: it connects at once, and `client` is a property."""

import asyncio
import contextlib
from collections.abc import AsyncGenerator
from typing import Any

from crdtkv.client.client import Client
from crdtkv.client.connecting import Connecting
from crdtkv.sync import client_thread


class ClientThread(client_thread.ClientThread):
    """An asynchronous client in a background thread; `run` runs its coroutines from any other thread."""

    def __init__(self, connecting: Connecting) -> None:
        """Connect. Raises the errors of `connect`."""
        super().__init__(connecting)
        self._closing: set[asyncio.Task[None]] = set()
        try:
            self.connected()
        except BaseException:
            self.close()
            raise

    @property
    def client(self) -> Client:
        """The asynchronous client; connects if this process has not."""
        return self.connected()

    def close_iterator(self, items: AsyncGenerator[Any, None]) -> None:
        """Close an asynchronous iterator without waiting, so a finalizer in any thread may call this."""

        async def close() -> None:
            with contextlib.suppress(RuntimeError):  # an interrupted read is still running, and will end the iterator
                await items.aclose()

        def begin() -> None:
            task = asyncio.create_task(close())
            self._closing.add(task)
            task.add_done_callback(self._closing.discard)

        if not self._is_closed and (process := self._processes.get(self.generation)) is not None:
            process.thread.post(begin)

    def forked(self) -> None:
        """Give up the parent's connections right after a fork that skipped Python's hooks; otherwise do nothing."""
        if self.generation not in self._processes:
            self.release_inherited_sockets()
