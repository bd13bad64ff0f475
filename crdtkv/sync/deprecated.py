"""`ClientThread` as 0.2.0 offered it in `crdtkv.sync`: it connects at once, and `client` is a property."""

from crdtkv.client.client import Client
from crdtkv.client.connecting import Connecting
from crdtkv.sync import client_thread


class ClientThread(client_thread.ClientThread):
    """An asynchronous client in a background thread; `run` runs its coroutines from any other thread."""

    def __init__(self, connecting: Connecting) -> None:
        """Connect. Raises the errors of `connect`."""
        super().__init__(connecting)
        try:
            self.connected()
        except BaseException:
            self.close()
            raise

    @property
    def client(self) -> Client:
        """The asynchronous client; connects if this process has not."""
        return self.connected()
