"""Print the JSON fields, routes and metrics that a running cluster of any release serves, one per line.

With the argument `degraded`, print those that appear only while a node is down.
"""

import asyncio
import http.client
import json
import re
import subprocess
import sys
import time
from pathlib import Path

from prometheus_client.parser import text_string_to_metric_families
from typer.testing import CliRunner

import crdtkv
from crdtkv.cli.app import app
from crdtkv.crdt.registry import TYPES
from crdtkv.ids import identity_of
from crdtkv.wire.codec import encode_frame
from crdtkv.wire.messages import Confirm, GeoBatch

DATACENTERS = json.loads(Path("datacenters.yaml").read_text())["datacenters"]
COMMANDS = [
    "put k 1", "get k", "get absent", "get s.siblings", "delete k", "delete-prefix nothing --yes", "incr k",
    "set k 1 --type maxreg", "add k a b", "remove k a", "members k", "enable k", "disable k", "score k ada 1",
    "ranking k", "field k counter:n increment 1", "scan s.",
    *(f"get s.key --type {type_tag}" for type_tag in TYPES),
    "export out.jsonl", "import out.jsonl --bucket copy", "ring", "ring --key k", "lag", "status",
    "inspect s.siblings", "repair", "stats --share 1", "stream ls", "stream report", "conflicts",
    "backup create b", "backup list", "backup verify us-1", "backup restore us-1",
    "bench --op put --workers 1 --seconds 0.1 --keys 10",
    "range --prefix s.", "contains s.key a", "size s.key", "rank s.key ada", "update k --put name=1",
    "expire s.document 3600", "ttl s.document", "persist s.document", "modify k --default 0 cat",
    "bucket create made", "bucket alter made --ttl 60", "bucket show made", "bucket list",
    "bucket truncate made --yes", "ping", "backup undelete us-1 --bucket default --prefix s.document --yes",
]  # fmt: skip
ROUTES = ["/", "/healthz", "/readyz", "/metrics", "/status", "/cluster", "/key?key=s.siblings"]
ROUTES += ["/history", "/events", "/viewer", "/buckets", "/keys?bucket=default", "/value?bucket=default&key=s.siblings"]
#: Fields that hold user data, or whose content depends on timing.
OPAQUE = {"value", "values", "counters", "comparing", "comparing_elsewhere", "latencies", "waiting_for", "findings"}
#: The same for all fields of these objects.
OPAQUE_PATHS = ("/hot_keys", "/conflicts", "GET /history: ", "GET /events: ")


def describe(path, document):
    print(f"json {path}")
    if isinstance(document, list):
        for item in document:
            if isinstance(item, dict | list):
                describe(path, item)
    elif isinstance(document, dict):
        for name, value in document.items():
            field = "*" if re.fullmatch(r"(eu|us)(-\d.*)?", name) or path.endswith("/bucket_figures") else name
            is_opaque = name in OPAQUE or path.endswith(OPAQUE_PATHS)
            describe(f"{path}/{field}", None if is_opaque else value)


def describe_lines(path, text):
    while text := text.lstrip():
        document, end = json.JSONDecoder().raw_decode(text)
        describe(f"{path}: ", document)
        text = text[end:]


def describe_command(command, stdin=None):
    line = command if command.startswith(("decode", "stream view")) else f"{command} --json"
    result = CliRunner().invoke(app, line, input=stdin, catch_exceptions=False)
    assert result.exit_code < 2 or "No such command" in result.stderr, f"{command}: {result.stderr}"
    describe_lines(command, result.stdout)


async def cause_conflict():
    """Race both data centers until a node of `eu` reports a conflict. 0.1.0 reports none."""
    addresses = [f"127.0.0.1:{DATACENTERS[name]['nodes'][0]['port']}" for name in ("eu", "us")]
    async with crdtkv.connect(addresses[0], timeout=30) as eu, crdtkv.connect(addresses[1], timeout=30) as us:
        while not any(
            "conflicts" not in node or node["conflicts"]["counts"] for node in (await eu.status()).values() if node
        ):
            await asyncio.gather(
                eu.bucket("load").put("raced", 1), us.bucket("load").put("raced", 2), asyncio.sleep(0.1)
            )


async def geo_batch():
    identity = identity_of("default", "register", "s.siblings")
    async with crdtkv.connect("datacenters.yaml") as kv:
        held, *_ = (await kv.inspect(identity, timeout=30)).values()
    return GeoBatch("eu-1", "actor", [[1, identity, held.encoded]])


def describe_watch():
    command = [sys.executable, "-P", "-m", "crdtkv.cli", "watch", "s.siblings", "--json"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as watch:
        for line in watch.stdout:
            describe_lines("watch", line)
            if "caught_up" in line:
                watch.terminate()


def get(port, route):
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=30)
    connection.request("GET", route)
    return connection.getresponse()


def has_bucket_figures(port):
    """Return whether a node has measured a bucket by now, or is of a release that measures none."""
    figures = json.load(get(port, "/status")).get("bucket_figures")
    return figures is None or any("keys" in one for one in figures.values())


def describe_route(port, route):
    response = get(port, route)
    if response.status != 200:
        return
    content_type, body = response.headers.get_content_type(), response.read().decode()
    print(f"route {route} {content_type}")
    if content_type == "application/json":
        describe_lines(f"GET {route}", body)
    elif route == "/metrics":
        for family in text_string_to_metric_families(body):
            print(f"metric {family.name} {family.type}")
            for label in {label for sample in family.samples for label in sample.labels} - {"node"}:
                print(f"metric {family.name} label {label}")


if sys.argv[1:] == ["degraded"]:
    for one in ("hints", "status", "doctor", "stream view --last 1"):
        describe_command(one)
else:
    asyncio.run(cause_conflict())
    while not all(has_bucket_figures(node["http_port"]) for node in DATACENTERS["eu"]["nodes"]):
        time.sleep(0.1)
    for one in COMMANDS:
        describe_command(one)
    describe_command("decode", encode_frame(0, [Confirm("eu", "actor", [1])]))
    describe_command("decode", encode_frame(0, [asyncio.run(geo_batch())]))
    describe_lines("export file", Path("out.jsonl").read_text())
    describe_watch()
    for node in DATACENTERS["eu"]["nodes"]:
        for one in ROUTES:
            describe_route(node["http_port"], one)
