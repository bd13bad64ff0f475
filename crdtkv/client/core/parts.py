"""`ClientParts`: the objects that all calls of one client share."""

from collections.abc import Callable
from random import Random
from typing import NamedTuple

from crdtkv.client.core.discovery import Discovery
from crdtkv.client.core.retry_budget import RetryBudget
from crdtkv.client.core.routing import Routing
from crdtkv.client.core.step import Step
from crdtkv.client.core.timers import Timers


class ClientParts(NamedTuple):
    """The current step, the timers, the source of randomness, the links, the retry budget, and the discovery."""

    step: Step
    timers: Timers
    random: Random
    routing: Routing
    budget: RetryBudget
    discovery: Discovery
    #: The watches that are open, each with its `review_soon`.
    watches: dict[object, Callable[[], None]]
