"""`Commands`: the commands of one user that do not depend on the connection, by database.

A command that has no meaning here is refused (`refusals`).
"""

from collections.abc import Mapping
from typing import NamedTuple

from crdtkv.client.client import Client
from crdtkv.resp.families.introspection import Figures, Introspection
from crdtkv.resp.families.key_commands import commands_on
from crdtkv.resp.families.listing import Listing
from crdtkv.resp.protocol.table import Table
from crdtkv.resp.pubsub.census import Census
from crdtkv.resp.pubsub.channels import Channels
from crdtkv.resp.pubsub.relay import Relay
from crdtkv.resp.scripting.scripts import Scripts
from crdtkv.resp.stored.stored_keys import StoredKeys


class Database(NamedTuple):
    """The keys of one bucket, and the commands on them."""

    keys: StoredKeys
    table: Table


class Commands:
    """The databases of one user; `buckets` are by number. As in Redis they share pub/sub, through the bucket of 0."""

    def __init__(
        self, client: Client, buckets: Mapping[int, str], figures: Figures, channels: Channels, scripts: Scripts
    ) -> None:
        by_name = {name: StoredKeys(client.bucket(name)) for name in buckets.values()}
        self.relay = Relay(by_name[buckets[0]], channels)
        self.census = Census(by_name[buckets[0]], channels, self.relay)
        self.databases: dict[int, Database] = {}
        for number, name in buckets.items():
            keys = by_name[name]
            table = Introspection(client, keys, figures, max(buckets) + 1).table | Listing(client, keys).table
            table |= self.relay.table | self.census.table | scripts.commands_on(keys) | commands_on(keys)
            self.databases[number] = Database(keys, table)

    async def close(self) -> None:
        """End the work in the background."""
        self.relay.close()
        await self.census.close()
