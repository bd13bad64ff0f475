"""What `crdtkv provision` makes, and which machine gets which file."""

from pathlib import Path

import pytest

from crdtkv.config.loader import load
from crdtkv.config.model import ClusterConfig
from crdtkv.security.authority import create_missing, ending_users, issue, provision, revoke
from crdtkv.security.bundles import write_bundles
from crdtkv.security.certificates import Certificates, node_certificates
from crdtkv.security.issued import issued_in, keys_for_nats, replaced_in
from crdtkv.security.principal import CLIENT, Principal

ROOT = Path(__file__).parents[3]


@pytest.fixture(scope="module")
def config() -> ClusterConfig:
    return load(ROOT / "datacenters.yaml")


@pytest.fixture
def directory(tmp_path: Path, config: ClusterConfig) -> Path:
    directory = tmp_path / "certs"
    list(create_missing(directory, config, ["ann"], 365))
    issue(directory, Principal(config.cluster, CLIENT, "web"), 365)
    for name in config.datacenters:
        provision(directory, config, name, 365)
    return directory


def bundled(directory: Path, config: ClusterConfig, mounted_at: Path | None = None) -> dict[str, set[str]]:
    written = write_bundles(directory, config, config.datacenters, directory.parent / "bundles", mounted_at)
    return {bundle.name: {file.name for file in bundle.iterdir()} for bundle in written}


def test_a_bundle_has_what_its_machines_need_and_no_key_of_others(directory: Path, config: ClusterConfig) -> None:
    found = bundled(directory, config)
    assert set(found) == {"eu", "us", "operator.ann", "client.web"}
    assert {name for name in found["eu"] if name.endswith(".key")} == {
        "nats.eu.key",
        "node.eu-1.key",
        "node.eu-2.key",
        "node.eu-3.key",
    }
    assert found["client.web"] == {"ca.crt", "client.web.crt", "client.web.key", "client.web.token"}
    assert found["operator.ann"] == {
        "ca.crt",
        "operator.ann.crt",
        "operator.ann.key",
        "operator.ann.token",
        "http.token",
    }
    assert {name for name in found["eu"] if name.startswith("operator")} == {"operators.sha256"}
    assert node_certificates(directory.parent / "bundles" / "eu", "eu-2").principal.name == "eu-2"
    assert Certificates.of_user(directory.parent / "bundles" / "client.web").principal.name == "web"


def test_the_nats_server_finds_its_files_where_they_are_mounted(directory: Path, config: ClusterConfig) -> None:
    bundled(directory, config, Path("/etc/certificates"))
    text = (directory.parent / "bundles" / "us" / "nats-users.conf").read_text()
    assert '\n  key_file: "/etc/certificates/nats.us.key"\n' in text, "the form that the chart's reloader looks for"
    assert str(directory.parent) not in text


def test_files_that_did_not_change_are_not_written_again(directory: Path, config: ClusterConfig) -> None:
    bundled(directory, config)
    bundle = directory.parent / "bundles" / "eu"
    before = {file: file.stat().st_mtime_ns for file in bundle.iterdir()}
    issue(directory, Principal(config.cluster, "node", "eu-1", "eu"), 365, overwrite=True)
    bundled(directory, config)
    assert {file.name for file, at in before.items() if file.stat().st_mtime_ns != at} == {
        "node.eu-1.crt",
        "node.eu-1.key",
    }


def test_certificates_that_end_soon_are_made_again(directory: Path, config: ClusterConfig) -> None:
    assert list(create_missing(directory, config, ["ann"], 365)) == []
    issue(directory, Principal(config.cluster, "node", "us-1", "us"), 10, overwrite=True)
    assert [file.name for file in create_missing(directory, config, ["ann"], 365)] == ["node.us-1.crt"]
    ends = {one.file.name: one.expires for one in issued_in(directory)}
    assert ends["node.us-1.crt"] >= ends["node.us-2.crt"]


def test_without_the_key_of_the_authority_certificates_stay(directory: Path, config: ClusterConfig) -> None:
    issue(directory, Principal(config.cluster, "node", "us-1", "us"), 10, overwrite=True)
    (directory / "ca.key").unlink()
    assert list(create_missing(directory, config, ["ann"], 365)) == []


def test_a_revoked_node_certificate_is_replaced_and_every_bundle_gets_the_list(directory, config):
    (old,) = revoke(directory, [directory / "node.eu-2.crt"])
    assert [file.name for file in create_missing(directory, config, ["ann"], 365)] == ["node.eu-2.crt"]
    assert all("revoked.txt" in files for files in bundled(directory, config).values())
    (new,) = [one for one in issued_in(directory) if one.principal == old.principal]
    for datacenter in config.datacenters:
        users = (directory.parent / "bundles" / datacenter / "nats-users.conf").read_text()
        assert (new.key_digest in users, old.key_digest in users) == (True, False)


def test_nats_pins_keys_only_when_it_must_and_keeps_those_that_were_merely_replaced(directory, config):
    revoke(directory, [directory / "client.web.crt"])
    assert keys_for_nats(directory) is None
    issue(directory, Principal(config.cluster, "node", "eu-1", "eu"), 365, overwrite=True)
    revoke(directory, [directory / "node.us-1.crt"])
    (replaced,) = replaced_in(directory)
    assert replaced.key_digest in keys_for_nats(directory)
    revoke(directory, [replaced.file])
    assert replaced.key_digest not in keys_for_nats(directory)


def test_routes_accept_only_the_nats_certificate_of_their_data_center(directory, config):
    bundled(directory, config)
    routes = (directory.parent / "bundles" / "eu" / "nats-routes.conf").read_text()
    assert [one.file.name for one in issued_in(directory) if one.key_digest in routes] == ["nats.eu.crt"]


@pytest.mark.parametrize(("role", "name"), [("operator", "ann"), ("client", "web")])
def test_the_http_token_of_a_user_ends_with_the_certificate(directory, config, role, name):
    token = (directory / f"{role}.{name}.token").read_text()
    revoke(directory, [directory / f"{role}.{name}.crt"])
    provision(directory, config, "eu", 365)
    assert f" {name}\n" not in (directory / "operators.sha256").read_text()
    issue(directory, Principal(config.cluster, role, name), 365, overwrite=True)
    provision(directory, config, "eu", 365)
    assert (directory / f"{role}.{name}.token").read_text() != token


def test_a_client_certificate_that_ends_soon_is_reported_and_renewed_only_by_name(directory, config):
    file = issue(directory, Principal(config.cluster, CLIENT, "web"), 2, overwrite=True)
    assert [*create_missing(directory, config, ["ann"], 365)] == []
    assert [one.file for one in ending_users(directory)] == [file]
    assert [*create_missing(directory, config, ["ann"], 365, ["web"])] == [file]
    assert ending_users(directory) == []
