"""`NodeStatus`: what the page and its findings read of a node's status, checked.

A status may come from a node of another version, or of another data center, which may send anything. Fields that a node
does not know have the values of a node that is well.
"""

from typing import Annotated, Any

from pydantic import BaseModel, ConfigDict, Field, ValidationError

Text = Annotated[str, Field(max_length=10_000)]
Number = Annotated[float, Field(allow_inf_nan=False)]
Texts = Annotated[list[Text], Field(max_length=10_000)]


class _Checked(BaseModel):
    model_config = ConfigDict(extra="ignore")


class Lag(_Checked):
    """What another data center has not confirmed."""

    rows: int = 0
    age_s: Number = 0.0
    is_complete: bool = True


class HintsKept(_Checked):
    """The hints for one node, and the age of the oldest."""

    rows: int = 0
    age_s: Number = 0.0


class Tombstones(_Checked):
    """The tombstones of a node, and for whom they wait."""

    rows: int = 0
    waiting_for: dict[Text, int] = {}


class RingChange(_Checked):
    """A change of the ring that is under way."""

    phase: Text = ""
    change: Text = ""
    waits_for: Texts = []


class HotKey(_Checked):
    """A key that takes more than its share of the requests."""

    bucket: Text
    type: Text
    key: Text
    reads_per_s: Number
    writes_per_s: Number


class HotKeys(_Checked):
    """The hot keys of a node."""

    keys: list[HotKey] = []


class KeyIndex(_Checked):
    """The state of a node's key index."""

    state: Text = "off"
    percent: int = 0


class NodeStatus(_Checked):
    """The status of one node; `requests` has rows of kind, level, outcome, and counts by latency."""

    version: Text = "?"
    build: Text = ""
    cluster_version: int = 1
    cluster_version_supported: int = 1
    actor: Text = ""
    standing: Text = "member"
    epoch: int = 0
    uptime_s: Number = 0.0
    wall_ms: int | None = None
    ring: dict[Text, Number] = {}
    ring_change: RingChange | None = None
    taken_over: Texts = []
    config_differs: Texts = []
    is_being_filled: bool = False
    peers_up: Texts = []
    bus_up: bool = True
    bus_problem: Text = ""
    bus_warnings: Texts = []
    remote_bus_problems: dict[Text, Text] = {}
    lost_shards: int = 0
    unconfirmed_by: Texts = []
    unreached_datacenters: Texts = []
    disk_space: bool = True
    disk_used_percent: int = 0
    commit_ms: Number = 0.0
    calls_in_flight: int = 0
    requests_waiting: int = 0
    hints: dict[Text, HintsKept] = {}
    outbox_rows: int = 0
    lag: dict[Text, Lag] = {}
    tombstones: Tombstones = Tombstones()
    key_index: KeyIndex = KeyIndex()
    merkle_built: bool = True
    hot_keys: HotKeys = HotKeys()
    requests: list[tuple[Text, Text, Text, list[int]]] = []
    counters: dict[Text, int] = {}


def status_in(document: str | None) -> dict[str, Any] | None:
    """Return the status in a JSON document; None if there is none, or it is none."""
    if document is None:
        return None
    try:
        return NodeStatus.model_validate_json(document).model_dump(mode="json")
    except ValidationError:
        return None
