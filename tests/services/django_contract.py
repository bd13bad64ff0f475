"""Runs the tests that Django has for all caches on `crdtkv.django.Cache`.

    python django_contract.py SOURCE LOCATION BUCKET HALF

SOURCE is an unpacked source distribution of Django, LOCATION the address of a node. HALF, 0 or 1, selects every second
test. Many tests sleep, so the halves run at once, each in its own bucket.
"""

import sys
import unittest

import django
from django.conf import settings
from django.test import TestCase, override_settings
from django.test.runner import DiscoverRunner


def main(source: str, location: str, bucket: str, half: str) -> int:
    """Return 0 if all tests pass."""
    sys.path.insert(0, f"{source}/tests")
    settings.configure(
        INSTALLED_APPS=["cache"],
        DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}},
        ALLOWED_HOSTS=["testserver"],
        SECRET_KEY="of a test",
        USE_TZ=False,
    )
    django.setup()
    from cache import tests

    caches = tests.caches_setting_for_tests(
        base={
            "BACKEND": "crdtkv.django.Cache",
            "LOCATION": location,
            "OPTIONS": {"datacenter": "eu", "bucket": bucket},
        },
        exclude={"cull", "zero_cull"},  # there is no greatest number of entries, as with Redis
    )

    @override_settings(CACHES=caches)
    class Contract(tests.BaseCacheTests, TestCase):  # type: ignore[misc,name-defined]
        """The tests for all backends."""

    runner = DiscoverRunner()
    databases = runner.setup_databases()
    cases = [*unittest.defaultTestLoader.loadTestsFromTestCase(Contract)]
    outcome = unittest.TextTestRunner().run(unittest.TestSuite(cases[int(half) :: 2]))
    runner.teardown_databases(databases)
    return int(not outcome.wasSuccessful() or outcome.testsRun < 25)


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
