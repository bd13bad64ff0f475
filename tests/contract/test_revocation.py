"""Revoked certificates, over real TLS on loopback."""

import shutil

import pytest

from crdtkv.errors import ConfigError
from crdtkv.security import authority, revocations
from crdtkv.security.certificates import Certificates, node_certificates
from crdtkv.security.revocations import REVOKED

from .test_tls import WEB, directory, node

__all__ = ["directory", "node"]


@pytest.fixture
def elsewhere(directory, tmp_path):
    """The files of a client's machine."""
    return shutil.copytree(directory, tmp_path / "elsewhere")


async def test_a_node_ends_and_rejects_a_revoked_certificate_but_accepts_its_replacement(directory, elsewhere, node):
    old = Certificates.of_user(elsewhere)
    owner, _ = await node.greet(old)
    await node.owner.until(lambda _: bool(node.owner.greetings))
    authority.revoke(directory, [directory / "client.web.crt"])
    authority.issue(directory, WEB, 1, overwrite=True)
    node.certificates.reload()
    await owner.until(lambda _: bool(owner.reasons))
    assert "is revoked" in node.owner.reasons[0]

    refused, _ = await node.greet(old)
    assert (refused.greetings, len(node.owner.greetings)) == ([], 1)
    accepted, link = await node.greet(Certificates.of_user(directory))
    assert accepted.greetings
    link.close("done")


async def test_a_client_leaves_a_revoked_node_without_being_told_to_reload(elsewhere, node, monkeypatch):
    monkeypatch.setattr(revocations, "LOOK_EVERY_S", 0.0)
    client = Certificates.of_user(elsewhere)
    owner, _ = await node.greet(client)
    authority.revoke(elsewhere, [elsewhere / "node.eu-1.crt"])
    await owner.until(lambda _: bool(owner.reasons))
    refused, _ = await node.greet(client)
    assert "is revoked" in owner.reasons[0]
    assert "is revoked" in refused.reasons[0]


def test_a_process_does_not_start_with_a_revoked_certificate(directory):
    authority.revoke(directory, [directory / "node.eu-1.crt"])
    with pytest.raises(ConfigError, match="certificate revoked"):
        node_certificates(directory, "eu-1")


@pytest.mark.parametrize("damage", [lambda file: file.write_text("client.web\n"), lambda file: file.unlink()])
async def test_a_damaged_list_is_reported_and_the_previous_one_stays(directory, elsewhere, node, damage):
    authority.revoke(directory, [directory / "client.web.crt"])
    node.certificates.reload()
    damage(directory / REVOKED)
    with pytest.raises(ConfigError, match=REVOKED):
        node.certificates.reload()
    refused, _ = await node.greet(Certificates.of_user(elsewhere))
    assert refused.greetings == []


async def test_a_damaged_certificate_of_the_node_does_not_hold_back_the_list(directory, elsewhere, node):
    authority.revoke(directory, [directory / "client.web.crt"])
    (directory / "node.eu-1.key").write_text("")
    with pytest.raises(ConfigError):
        node.certificates.reload()
    refused, _ = await node.greet(Certificates.of_user(elsewhere))
    assert refused.greetings == []


@pytest.mark.parametrize("name", ["ca.crt", "client.web.key", "missing.crt"])
def test_nothing_is_revoked_if_one_file_is_no_certificate_of_a_principal(directory, name):
    with pytest.raises(ConfigError, match=name):
        authority.revoke(directory, [directory / "client.web.crt", directory / name])
    assert not (directory / REVOKED).exists()
