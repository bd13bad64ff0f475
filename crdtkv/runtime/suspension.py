"""For how long the machine has been suspended: the difference of two clocks, of which one stands still meanwhile.

Setting the time moves neither. So a node can tell a night with a closed lid from a wall clock that has gone wrong.
"""

import sys
import time


def slept_s() -> float:
    """Return the seconds of suspension since some fixed moment; always 0 where the system does not tell."""
    if sys.platform == "linux":
        return time.clock_gettime(time.CLOCK_BOOTTIME) - time.clock_gettime(time.CLOCK_MONOTONIC)
    elif sys.platform == "darwin":
        return time.clock_gettime(time.CLOCK_MONOTONIC_RAW) - time.clock_gettime(time.CLOCK_UPTIME_RAW)
    else:
        return 0.0
