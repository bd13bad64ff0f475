"""Locks and counts of Python libraries, from 16 callers through two gateways. Usage: python contend.py NAME PORT PORT

Prints `running` after a quarter of the calls, and `ok` if the result is exact.
"""

import sys
import time
from concurrent.futures import ThreadPoolExecutor
from itertools import count

from redis import Redis

CALLERS, CALLS = 16, 96
URLS = [f"redis://127.0.0.1:{port}" for port in sys.argv[2:]]


def results_of(call):
    """Call a function with the number of a gateway."""
    finished = count(1)

    def counted(number):
        result = call(number % 2)
        if next(finished) == CALLS // 4:
            print("running", flush=True)
        return result

    with ThreadPoolExecutor(CALLERS) as threads:
        return sorted(threads.map(counted, range(CALLS)))


def lock():
    clients, total = [Redis.from_url(url) for url in URLS], [0]

    def call(gateway):
        with clients[gateway].lock("k", timeout=600) as held:
            seen = total[0]
            time.sleep(0.002)
            assert held.extend(1)
            total[0] = seen + 1
            return seen

    assert results_of(call) == [*range(CALLS)]
    assert not clients[0].exists("k")


def transaction():
    clients = [Redis.from_url(url) for url in URLS]

    def add(pipe):
        seen = int(pipe.get("k") or 0)
        pipe.multi()
        pipe.set("k", seen + 1)
        return seen

    assert results_of(lambda gateway: clients[gateway].transaction(add, "k", value_from_callable=True)) == [
        *range(CALLS)
    ]
    assert int(clients[0].get("k")) == CALLS


def django_redis():
    from django.conf import settings
    from django.core.cache import caches

    backend = {"BACKEND": "django_redis.cache.RedisCache", "KEY_FUNCTION": lambda key, *_: key}
    settings.configure(
        CACHES={name: {**backend, "LOCATION": f"{url}/1"} for name, url in zip("ab", URLS, strict=True)}
        | {"default": {}}
    )
    caches["a"].set("n", 0, 600)
    assert results_of(lambda gateway: caches["ab"[gateway]].incr("n")) == [*range(1, CALLS + 1)]
    assert (caches["b"].get("n"), 0 < caches["b"].ttl("n") <= 600) == (CALLS, True)
    assert not Redis.from_url(URLS[0]).exists("n")


def flask_limiter():
    from flask import Flask
    from flask_limiter import Limiter

    def application(url):
        app = Flask(__name__)
        app.add_url_rule("/", "page", lambda: "")
        app.limiter = Limiter(lambda: "user", app=app, default_limits=["70 per hour"], storage_uri=url)
        return app

    apps = [application(url) for url in URLS]
    assert results_of(lambda gateway: apps[gateway].test_client().get("/").status_code) == 70 * [200] + 26 * [429]


if __name__ == "__main__":
    {one.__name__: one for one in (lock, transaction, django_redis, flask_limiter)}[sys.argv[1]]()
    print("ok")
