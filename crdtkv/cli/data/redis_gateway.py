"""`redis`: serves the commands of Redis in front of a cluster."""

import re
from pathlib import Path
from typing import Annotated

import typer

from crdtkv.cli.client_url import url_in
from crdtkv.cli.options import CONFIG, BucketName, ConfigFile, Datacenter, LevelText
from crdtkv.cli.output import say
from crdtkv.cli.processes import run_loop, stop_signal
from crdtkv.cli.session import cluster_of
from crdtkv.client.connecting import connect
from crdtkv.config.model import ClusterConfig
from crdtkv.config.selection import only
from crdtkv.errors import ConfigError
from crdtkv.ids import DEFAULT_BUCKET, check_name
from crdtkv.quorum.level import level_named
from crdtkv.security.certificates import Certificates


def register(app: typer.Typer) -> None:
    """Add the verb."""
    app.command()(redis)


def redis(
    port: Annotated[int, typer.Option(help="The port to listen on.", min=1, max=65535)] = 6379,
    host: Annotated[
        str, typer.Option(help="Listen address. Without --passwords, every client gets the gateway's permissions.")
    ] = "127.0.0.1",
    bucket: BucketName = DEFAULT_BUCKET,
    db: Annotated[
        list[str] | None,
        typer.Option(help="Serve another bucket for SELECT NUMBER; --bucket is database 0.", metavar="NUMBER=BUCKET"),
    ] = None,
    config: ConfigFile = CONFIG,
    dc: Datacenter = None,
    level: LevelText = None,
    passwords: Annotated[
        Path | None, typer.Option(help="Require AUTH. Each line of the file is a user and a password's SHA-256 digest.")
    ] = None,
    tls_cert: Annotated[Path | None, typer.Option(help="Accept only TLS, with this certificate chain (PEM).")] = None,
    tls_key: Annotated[Path | None, typer.Option(help="The private key, unless the --tls-cert file has it.")] = None,
    tls_ca: Annotated[
        Path | None, typer.Option(help="Require client certificates from these CAs; revoked.txt beside it applies.")
    ] = None,
) -> None:
    """Serve a bucket over the Redis protocol until interrupted."""
    from crdtkv.resp.connections.users import Users
    from crdtkv.resp.gateway import Gateway, tls_context

    cluster = cluster_of(config)
    home = next(iter(only(cluster, dc).datacenters))
    # With passwords, nothing connects before the first login.
    check_name("bucket", bucket)
    databases = _databases(db or [], bucket)
    if level is not None:
        level_named(level)
    if tls_cert is None and (tls_key or tls_ca):
        raise ConfigError("--tls-key and --tls-ca require --tls-cert")
    tls = None if tls_cert is None else tls_context(tls_cert, tls_key, tls_ca)
    if passwords is not None:
        _check_users(cluster, passwords)

    async def serve() -> None:
        stopped = stop_signal()
        users = Users(
            lambda user: connect(url_in(config) or cluster, datacenter=home, consistency=level, user=user),
            bucket,
            passwords,
            databases,
        )
        gateway = Gateway(users)
        try:
            await users.start()
            try:
                server = await gateway.serve(host, port, tls)
            except OSError as error:
                raise ConfigError(f"{host}:{port} cannot be used ({error.strerror}): choose another --port") from None
            client = f"redis-cli -h {host} -p {port}{' --tls' if tls else ''}"
            say(f"{client}     serving bucket {bucket} in {home}; press Ctrl-C to stop")
            async with server:
                await stopped
                server.close()
                await gateway.close()
        finally:
            await users.close()

    run_loop(serve())


def _databases(options: list[str], bucket: str) -> dict[int, str]:
    """Parse `--db`. No two databases share a bucket, because `FLUSHDB` of one would empty the other."""
    databases = {0: bucket}
    for option in options:
        found = re.fullmatch(r"([1-9][0-9]{0,8})=(.+)", option)
        if found is None:
            raise ConfigError(f"--db must be NUMBER=BUCKET with a number from 1 on, not {option!r}")
        if int(found[1]) in databases or check_name("bucket", found[2]) in databases.values():
            raise ConfigError(f"--db {option}: each database needs a number and a bucket of its own")
        databases[int(found[1])] = found[2]
    return databases


def _check_users(cluster: ClusterConfig, passwords: Path) -> None:
    """Check that the gateway can connect as each user of a password file."""
    from crdtkv.resp.connections.users import DEFAULT_USER, read_passwords

    directory = cluster.security.certificates
    users = dict(read_passwords(passwords))
    if not users:
        raise ConfigError(f"{passwords}: lists no user, so nobody could log in")
    for user in users:
        if directory is not None:
            Certificates.of_user(Path(directory), None if user == DEFAULT_USER else user)
        elif user != DEFAULT_USER:
            raise ConfigError(
                f"{passwords}: a cluster without certificates has no access list, so the only user is "
                f"{DEFAULT_USER!r}, not {user!r}"
            )
