"""The Helm chart renders valid objects from what `crdtkv provision` writes. `drill` runs them on a live cluster."""

import base64
import json
import shutil
import subprocess

import pytest
import typer
import yaml
from typer.testing import CliRunner

from crdtkv.cli.app import app
from crdtkv.errors import InvalidRequest
from crdtkv.version import VERSION

from . import manifests
from .manifests import only
from .test_kubernetes import VERSIONS, assert_valid

pytestmark = pytest.mark.skipif(not shutil.which("helm"), reason="helm is not on this machine")

HELM = manifests.DIRECTORY.parent / "helm"
EXAMPLE = HELM / "datacenters.yaml"
EVERYTHING = {
    "minNodes": 4,
    "maxNodes": 5,
    "imagePullSecrets": [{"name": "registry"}],
    "nodeSelector": {"disk": "ssd"},
    "tolerations": [{"operator": "Exists"}],
    "storage": {"className": "fast"},
    "nats": {"storage": {"className": "fast"}, "service": {"type": "LoadBalancer", "annotations": {"a": "b"}}},
    "remoteCidrs": ["192.0.2.0/24"],
    "backup": {"destination": "/backups/a", "claim": "c", "envSecret": "s3", "schedule": "0 2 * * *", "archiver": True},
}


def provision(directory, *options):
    places = ["--config", EXAMPLE, "--directory", directory / "certs", "--bundles", directory]
    CliRunner().invoke(app, ["provision", *map(str, places), "--helm-values", *options], catch_exceptions=False)


@pytest.fixture(scope="module")
def bundles(tmp_path_factory):
    directory = tmp_path_factory.mktemp("bundles")
    provision(directory, "--operator", "admin", "--client", "Web_1")
    return directory


def helm(verb, bundles, values):
    files = ["-f", bundles / "values.eu.yaml", "-f", "-"]
    command = ["helm", *verb.split(), HELM / "crdtkv", "--namespace", "crdtkv-eu", *files]
    return subprocess.run(command, input=json.dumps(values), capture_output=True, text=True, timeout=60, check=False)


def rendered(bundles, values):
    done = helm("template", bundles, values)
    assert done.returncode == 0, done.stderr
    return [one for one in yaml.safe_load_all(done.stdout) if one]


@pytest.fixture(scope="module")
def plain(bundles):
    return rendered(bundles, {})


@pytest.fixture(scope="module")
def full(bundles):
    return rendered(bundles, EVERYTHING)


def options_of(workload):
    """Return the arguments of a pod, as the program parses them."""
    spec = workload["spec"].get("jobTemplate", workload)["spec"]
    command, arguments = typer.main.get_command(app), [*spec["template"]["spec"]["containers"][0]["args"]]
    while hasattr(command, "commands"):
        command = command.commands[arguments.pop(0)]
    return command.make_context("crdtkv", arguments).params


def test_the_chart_passes_lint_and_has_the_version_of_the_package(bundles):
    done = helm("lint --strict", bundles, EVERYTHING)
    assert done.returncode == 0, done.stdout
    chart = manifests.read(HELM / "crdtkv/Chart.yaml")
    assert chart["version"] == chart["appVersion"] == VERSION


def test_every_object_is_valid(full):
    for one in full:
        assert_valid(one, VERSIONS[-1])


def test_the_kustomize_base_is_rendered_from_the_chart(tmp_path):
    subprocess.run([HELM / "render-base", tmp_path], check=True, timeout=60)
    base = manifests.DIRECTORY / "base"
    for name in manifests.read(base / "kustomization.yaml")["resources"]:
        assert (base / name).read_text() == (tmp_path / name).read_text(), "run deploy/helm/render-base"


def test_a_new_size_changes_nothing_but_the_bounds_of_the_autoscaler(bundles, plain):
    (changed,) = [one for one in rendered(bundles, {"nodes": 5}) if one not in plain]
    options = [options_of(one) for one in (only(plain, "Deployment", "autoscaler"), changed)]
    assert [(one["least"], one["most"], one["stateful_set"]) for one in options] == [(3, 3, "eu"), (5, 5, "eu")]


def test_helm_neither_sets_the_replicas_nor_lets_volumes_be_deleted(full):
    assert (
        only(full, "StatefulSet", "eu")["spec"].keys().isdisjoint({"replicas", "persistentVolumeClaimRetentionPolicy"})
    )


def test_the_autoscaler_may_scale_one_stateful_set_and_no_other_pod_has_a_token(full):
    rule = {"apiGroups": ["apps"], "resources": ["statefulsets/scale"], "resourceNames": ["eu"]}
    assert only(full, "Role")["rules"] == [rule | {"verbs": ["get", "patch"]}]
    specs = {one["metadata"]["name"]: one["spec"].get("jobTemplate", one)["spec"] for one in full if "spec" in one}
    pods = {name: spec["template"]["spec"] for name, spec in specs.items() if "template" in spec}
    assert [name for name, pod in pods.items() if pod.get("automountServiceAccountToken", True)] == ["autoscaler"]


def test_secrets_are_the_bundles(bundles, plain):
    secrets = {one["metadata"]["name"]: one["data"] for one in plain if one["kind"] == "Secret"}
    assert secrets == {
        name: {file.name: base64.b64encode(file.read_bytes()).decode() for file in (bundles / bundle).iterdir()}
        for name, bundle in {"certificates": "eu", "operator": "operator.admin", "client-web-1": "client.Web_1"}.items()
    }
    assert only(plain, "ConfigMap", "datacenters")["data"] == {"datacenters.yaml": EXAMPLE.read_text()}
    assert (bundles / "values.eu.yaml").stat().st_mode & 0o077 == 0


def test_backups_and_archive_are_optional_and_cover_the_same(plain, full):
    assert {one["metadata"]["name"] for one in plain}.isdisjoint({"backup", "archiver"})
    backup, archiver = options_of(only(full, "CronJob")), options_of(only(full, "Deployment", "archiver"))
    assert (backup["place"], backup["dc"]) == (archiver["destination"], archiver["dc"]) == ("/backups/a", "eu")


@pytest.mark.parametrize(
    ("values", "complaint"),
    [
        ({"nodes": 6}, "config lists 5 in eu: add spares"),
        ({"nodes": 2}, "at least 3 nodes"),
        ({"minNodes": 5, "maxNodes": 4}, "must not exceed"),
        ({"nodes": 9, "minNodes": 3, "maxNodes": 5}, "nodes (9) contradicts"),
        ({"nodes": 3, "minNodes": 4}, "nodes (3) contradicts"),
        ({"node": 4}, "'node' not allowed"),
        ({"datacenter": "us"}, "that lists us"),
        ({"config": EXAMPLE.read_text().replace("crdtkv-eu", "other")}, "in the namespace crdtkv-eu, node 0"),
        ({"config": EXAMPLE.read_text().replace("7480 }", "7480, spare: true }", 1)}, "eu-1 must be a spare"),
        ({"backup": {"archiver": True, "destination": "/tmp/lost"}}, "backup.destination must be"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_values_that_cannot_work_are_refused(bundles, values, complaint):
    done = helm("template", bundles, values)
    assert (done.returncode, complaint in done.stderr) == (1, True), done.stderr


@pytest.mark.parametrize("options", ["", "--operator a --per-host", "--operator a --mounted-at /elsewhere"])
def test_provision_refuses_options_that_do_not_fit_the_chart_before_it_writes(tmp_path, options):
    with pytest.raises(InvalidRequest, match="--helm-values"):
        provision(tmp_path, *options.split())
    assert [*tmp_path.iterdir()] == []
