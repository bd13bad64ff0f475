"""`Users`: who may use the gateway, and a client of the cluster for each of them.

The gateway only checks passwords. It connects with the certificate of the user who has logged in, so it is the nodes
that enforce the access list, count the limits and write the audit log. The user `default` stands for the certificate
that the gateway would use without passwords.

A password file has a line `USER DIGEST` for each password, with its SHA-256 digest in hexadecimal. It is read at every
login. As in Redis, the hash is fast, so passwords have to be long and random.
"""

import asyncio
import hashlib
import hmac
import logging
import re
from collections.abc import Awaitable, Callable, Mapping
from pathlib import Path

from crdtkv.client.client import Client
from crdtkv.client.internal import clock_of
from crdtkv.errors import ConfigError, Forbidden
from crdtkv.resp.connections.commands import Commands
from crdtkv.resp.families.introspection import Figures
from crdtkv.resp.pubsub.channels import Channels
from crdtkv.resp.scripting.scripts import Scripts

DEFAULT_USER = "default"
_LINE = re.compile(r"([A-Za-z0-9_-]{1,64})\s+([0-9a-f]{64})")

log = logging.getLogger("crdtkv.resp")


def read_passwords(file: Path) -> list[tuple[str, str]]:
    """Return the users and digests of a password file.

    Raises:
        ConfigError: it cannot be read, or has a malformed line.
    """
    try:
        lines = file.read_text(errors="replace").splitlines()
    except OSError as error:
        raise ConfigError(f"{file}: {error.strerror}") from None
    found = []
    for number, line in enumerate(map(str.strip, lines), 1):
        if match := _LINE.fullmatch(line):
            found.append((match[1], match[2]))
        elif line and not line.startswith("#"):
            raise ConfigError(f"{file}, line {number}: must be a user name and the SHA-256 digest of a password")
    return found


class Users:
    """The users of one gateway. `connect` returns a new client for a user, or for the default one (None).

    `bucket` is database 0, and `databases` are the buckets of other numbers.
    """

    def __init__(
        self,
        connect: Callable[[str | None], Awaitable[Client]],
        bucket: str,
        passwords: Path | None,
        databases: Mapping[int, str] | None = None,
    ) -> None:
        self.scripts = Scripts()
        self.figures = Figures()
        self.channels = Channels()
        self.needs_password = passwords is not None
        #: The commands of connections that have not logged in; None if they have to.
        self.anonymous: Commands | None = None
        self._connect = connect
        self._buckets = {0: bucket, **(databases or {})}
        self._passwords = passwords
        self._clients: dict[str, tuple[Client, Commands]] = {}
        self._connecting = asyncio.Lock()

    async def start(self) -> None:
        """Connect as the default user, unless connections have to log in. Raises the errors of `connect`."""
        if not self.needs_password:
            self.anonymous = await self._commands_of(DEFAULT_USER)

    async def login(self, user: str, password: bytes) -> Commands | None:
        """Return the commands of a user; None if the password is wrong or the user is denied.

        Raises:
            CrdtkvError: the cluster cannot be reached.
        """
        if self._passwords is None:
            return self.anonymous if user == DEFAULT_USER else None
        digest = hashlib.sha256(password).hexdigest()
        try:
            known = read_passwords(self._passwords)
            if any(hmac.compare_digest(digest, one) and name == user for name, one in known):
                return await self._commands_of(user)
        except (ConfigError, Forbidden) as error:
            log.warning("user %.80r cannot log in: %s", user, error)
        return None

    async def close(self) -> None:
        """Close all clients, and end the processes of scripts."""
        await self.scripts.close()
        for client, commands in self._clients.values():
            await commands.close()
            await client.close()

    async def _commands_of(self, user: str) -> Commands:
        if user not in self._clients:
            async with self._connecting:
                if user not in self._clients:
                    client = await self._connect(None if user == DEFAULT_USER else user)
                    try:
                        await clock_of(client)
                    except BaseException:
                        await client.close()
                        raise
                    self._clients[user] = (
                        client,
                        Commands(client, self._buckets, self.figures, self.channels, self.scripts),
                    )
        return self._clients[user][1]
