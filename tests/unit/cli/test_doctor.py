"""What `doctor` reports beyond the findings."""

import time

from crdtkv.cli.observe.doctor import expiring_on_nodes


def test_certificates_in_use_on_other_machines_are_checked():
    days = {"eu-1": 0.5, "eu-2": -1, "eu-3": 90}
    nodes = {name: {"certificate_expires_s": time.time() + left * 86_400} for name, left in days.items()}
    soon, past = expiring_on_nodes({"eu": nodes | {"eu-4": {}, "eu-5": None}})
    assert soon.startswith("the certificate in use on eu-1 expires on ")
    assert past.startswith("the certificate in use on eu-2 expired on ")
