"""Django's own `RedisCache`, and sessions in it. Usage: python django_cache.py REDIS_PORT"""

import sys
from concurrent.futures import ThreadPoolExecutor

from django.conf import settings


def main() -> None:
    backend = {"BACKEND": "django.core.cache.backends.redis.RedisCache", "LOCATION": f"redis://127.0.0.1:{sys.argv[1]}"}
    settings.configure(CACHES={"default": backend}, SECRET_KEY="test")
    from django.contrib.sessions.backends.cache import SessionStore
    from django.core.cache import cache

    cache.set_many({"a": {"list": [1]}, "n": 0}, timeout=1000)
    assert cache.get_many(["a", "n", "none"]) == {"a": {"list": [1]}, "n": 0}
    with ThreadPoolExecutor(8) as threads:
        assert sum(threads.map(lambda number: cache.add("once", number), range(8))) == 1
        assert sorted(threads.map(lambda _: cache.incr("n"), range(40))) == [*range(1, 41)]
    assert (cache.touch("a", None), cache.touch("none", 5), cache.touch("n", 0)) == (True, False, True)
    assert (cache.has_key("n"), cache.delete("a"), cache.delete("a")) == (False, True, False)

    session = SessionStore()
    session["cart"] = ["book"]
    session.save()
    first_key = session.session_key
    session.cycle_key()
    assert (SessionStore(session.session_key)["cart"], session.exists(first_key)) == (["book"], False)
    cache.clear()
    assert (cache.get("once"), session.exists(session.session_key)) == (None, False)
    print("ok")


if __name__ == "__main__":
    main()
