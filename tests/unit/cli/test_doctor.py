"""What `doctor` reports beyond the findings."""

import time

from crdtkv.cli.observe.doctor import expiring_on_nodes, interpreted, missed_revocations, unprotected, without_backlogs
from tests.unit.admin.snapshots import all_parsed


def test_certificates_in_use_on_other_machines_are_checked():
    days = {"eu-1": 0.5, "eu-2": -1, "eu-3": 90}
    nodes = {name: {"certificate_expires_s": time.time() + left * 86_400} for name, left in days.items()}
    soon, past = expiring_on_nodes(all_parsed({"eu": nodes | {"eu-4": {}, "eu-5": None}}))
    assert soon.startswith("the certificate in use on eu-1 expires on ")
    assert past.startswith("the certificate in use on eu-2 expired on ")


def test_nodes_that_lack_a_revocation_are_named():
    statuses = {"eu": {"eu-1": {"revoked_certificates": 2}, "eu-2": None}, "us": {"us-1": {}}}
    assert "accepted by us-1:" in next(missed_revocations(all_parsed(statuses), 0))
    assert "accepted by eu-1, us-1:" in next(missed_revocations(all_parsed(statuses), 3))
    assert list(missed_revocations(all_parsed({"eu": statuses["eu"]}), 2)) == []


def test_only_interpreted_nodes_are_noted():
    others = {"eu-2": {"build": "compiled"}, "eu-3": {}, "eu-4": None}
    (note,) = interpreted(all_parsed({"eu": {"eu-1": {"build": "interpreted"}, **others}}))
    assert note.startswith("the build on eu-1 is interpreted")
    assert list(interpreted(all_parsed({"eu": others}))) == []


def test_nodes_that_report_no_backlogs_are_named_as_unchecked():
    [note] = without_backlogs(all_parsed({"eu": {"eu-1": {"backlogs": {}}, "eu-2": {}, "eu-3": None}}))
    assert "were not checked on eu-2:" in note


def test_a_missing_backup_or_archive_is_noted() -> None:
    def advised(*nodes):
        statuses = all_parsed({"eu": {f"eu-{number}": node for number, node in enumerate(nodes)}})
        return [note.partition("`crdtkv backup ")[2].split()[0] for note in unprotected(statuses)]

    new, saved = {"backup": {"last_success_s": None}}, {"backup": {"last_success_s": 5.0}}
    assert advised(new, None) == ["create", "follow"]
    assert advised(new, saved) == ["follow"]
    assert advised(new, saved | {"archive_lag_s": {"a": 0.0}}) == advised(None) == advised({}) == []
