"""Shorter pauses by Python's garbage collector.

Python collects when the number of objects has grown. A full cache replaces its entries without growing, so by then all
of them are young, and visiting them takes 0.1 s or more, in which a node answers nobody. So a node collects on a timer,
and exempts the survivors from later collections: most are freed without the collector, when nothing refers to them any
more. Only a cycle among them would stay, so a collection visits everything again when the heap has doubled, or after an
hour. Both vary at random, so that replicas with the same load do not pause together.
"""

import asyncio
import gc
import sys
import time
from random import SystemRandom

EVERY_S = 0.25
WHOLE_EVERY_S = 3600.0
#: For `gc.set_threshold`. A node makes thousands of objects in each step, and nearly all are gone when the step ends.
#: With Python's own thresholds (700, 10, 10) the collector visits them all the time: that takes 3 to 5 % of its CPU.
THRESHOLDS = (10_000, 20, 50)


class ShortCollections:
    """The collections of a process that runs nothing but a node."""

    def __init__(self) -> None:
        self.whole_at_s = self.whole_at_blocks = 0.0

    def run(self) -> None:
        """Collect now, and for as long as the event loop runs."""
        self.collect(time.monotonic())
        asyncio.get_running_loop().call_later(EVERY_S, self.run)

    def collect(self, now_s: float) -> None:
        """Visit the objects that are new since the last call; all of them when that is due."""
        if now_s < self.whole_at_s and sys.getallocatedblocks() <= self.whole_at_blocks:
            gc.collect()
        else:
            gc.unfreeze()
            gc.collect()
            spread = SystemRandom().uniform(1.0, 1.5)
            self.whole_at_s = now_s + spread * WHOLE_EVERY_S
            self.whole_at_blocks = spread * 2 * sys.getallocatedblocks()
        gc.freeze()
