"""A SeaweedFS server with an S3 port, on loopback only and without telemetry."""

import asyncio
import json
import os
from pathlib import Path
from typing import Any

import boto3
from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError

from crdtkv.local.ports import free_ports
from crdtkv.local.processes import Child
from tests.integration.waiting import eventually

BUCKET = "backups"
ACCESS_KEY, SECRET_KEY = "TESTACCESSKEY", "test-secret-that-is-never-printed"
_PORTS = [f"{part}.port{kind}" for part in ("master", "volume", "filer", "s3") for kind in ("", ".grpc")]


class SeaweedFs:
    """One server. A process that uses it must have `environment` and none of the `foreign_settings`."""

    def __init__(self, directory: Path) -> None:
        ports = dict(zip(_PORTS, free_ports(len(_PORTS)), strict=True))
        self._ports = ports
        self.endpoint = f"http://127.0.0.1:{ports['s3.port']}"
        user = {
            "name": "test",
            "credentials": [{"accessKey": ACCESS_KEY, "secretKey": SECRET_KEY}],
            "actions": ["Admin", "Read", "List", "Write"],
        }
        (directory / "users.json").write_text(json.dumps({"identities": [user]}))
        options = {
            **ports,
            "dir": directory,
            "ip": "127.0.0.1",
            "ip.bind": "127.0.0.1",
            "master.telemetry": "false",
            "master.peers": "none",  # no election
            "master.volumeSizeLimitMB": 256,
            "volume.max": 32,
            "volume.minFreeSpace": 0,
            "s3": "true",
            "s3.config": directory / "users.json",
            "s3.port.iceberg": 0,
            "s3.localSocket": directory / "s3.sock",
            "filer.localSocket": directory / "filer.sock",
        }
        command = ["weed", f"-logdir={directory}", "server", *(f"-{name}={value}" for name, value in options.items())]
        self.process = Child("seaweedfs", command, directory / "log")
        self.environment = environment_for(self.endpoint)

    async def start(self) -> None:
        """Start the server, and wait until its bucket can be written and read."""
        await self.process.start()
        client = self.client()
        await eventually(lambda: asyncio.to_thread(self._problem, client), lambda problem: not problem)

    def client(self) -> Any:
        return boto3.session.Session(ACCESS_KEY, SECRET_KEY, region_name="us-east-1").client(
            "s3", endpoint_url=self.endpoint, config=Config(retries={"total_max_attempts": 1}, proxies={})
        )

    def keep_versions(self) -> None:
        self.client().put_bucket_versioning(Bucket=BUCKET, VersioningConfiguration={"Status": "Enabled"})

    async def stop(self) -> None:
        """Kill the server, and remove the sockets for which it has no option."""
        await self.process.kill()
        self._remove_sockets()

    def _remove_sockets(self) -> None:
        for part in ("master", "volume", "filer", "s3"):
            Path(f"/tmp/seaweedfs-{part}-grpc-{self._ports[f'{part}.port.grpc']}.sock").unlink(missing_ok=True)

    def _problem(self, client: Any) -> str:
        assert self.process.is_running, self.process.last_words()
        try:
            if not client.list_buckets()["Buckets"]:
                client.create_bucket(Bucket=BUCKET)
            client.put_object(Bucket=BUCKET, Key="ready", Body=bytes(100_000))
            client.get_object(Bucket=BUCKET, Key="ready")["Body"].read()
        except (BotoCoreError, ClientError) as error:
            return str(error)
        return ""


def environment_for(endpoint: str) -> dict[str, str]:
    """Return the settings that lead the SDK to a test's server, and keep it from looking for credentials."""
    return {
        "AWS_ENDPOINT_URL": endpoint,
        "AWS_ACCESS_KEY_ID": ACCESS_KEY,
        "AWS_SECRET_ACCESS_KEY": SECRET_KEY,
        "AWS_DEFAULT_REGION": "us-east-1",
        "AWS_EC2_METADATA_DISABLED": "true",
        **dict.fromkeys(("AWS_CONFIG_FILE", "AWS_SHARED_CREDENTIALS_FILE", "BOTO_CONFIG"), os.devnull),
    }


def foreign_settings() -> list[str]:
    """Return the environment variables that could lead the SDK to another server."""
    return [name for name in os.environ if name.startswith("AWS_") or name.lower().endswith("_proxy")]
