"""Options that several verbs share."""

from pathlib import Path
from typing import Annotated

import typer

from crdtkv.cli.arguments import either, key_of, no_url, request_timeout, seconds
from crdtkv.cli.client_url import checked_config
from crdtkv.crdt.registry import TYPES
from crdtkv.quorum.level import LEVEL_NAMES

DAY_S = 86_400
YEAR_S = 365 * DAY_S

#: The default of `ConfigFile`.
CONFIG = Path("datacenters.yaml")
ConfigFile = Annotated[
    Path,
    typer.Option(
        "--config",
        "-c",
        envvar="CRDTKV_CONFIG",
        help="Cluster configuration file; most commands also take a crdtkv:// URL.",
        callback=checked_config,
    ),
]
Datacenter = Annotated[
    str | None,
    typer.Option("--dc", envvar="CRDTKV_DC", help="Data center to connect to. Default: the first.", callback=no_url),
]
BucketName = Annotated[str, typer.Option("--bucket", "-b", help="The bucket.", callback=no_url)]
LevelText = Annotated[
    str | None,
    typer.Option("--level", "-l", help=f"{', '.join(LEVEL_NAMES)}, or R,W as numbers. Default: the bucket's level."),
]
Timeout = Annotated[float, typer.Option(help="Request timeout in seconds.", callback=request_timeout)]
Wait = Annotated[float, typer.Option(help="Maximum time to wait, in seconds.", callback=seconds(0, YEAR_S))]
Json = Annotated[bool, typer.Option("--json", help="Print JSON.")]
TypeName = Annotated[str, typer.Option("--type", "-t", help=f"{either(tuple(TYPES))}.")]
ListedType = Annotated[str | None, typer.Option("--type", "-t", help=f"{either(tuple(TYPES))}. Default: register.")]
# A typed key or prefix need not be UTF-8: it is then `bytes` instead of `str`.
Key = Annotated[str, typer.Argument(help="The key.", callback=key_of)]
Prefix = Annotated[str, typer.Argument(help="Key prefix. Default: all keys.", callback=key_of)]
Ttl = Annotated[float | None, typer.Option(help="Time to live in seconds; 0 for no expiry. Default: the bucket's TTL.")]
AsText = Annotated[bool, typer.Option("--text", help="Treat the argument as text even if it is valid JSON.")]
