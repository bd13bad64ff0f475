"""What the steps of the drill do and see: the operator's commands, the Kubernetes API, the ring and the writer."""

import json
import os
import socket
import ssl
import subprocess
import sys
import time
import urllib.error
import urllib.request
from pathlib import Path

import yaml

from .writer import PORT

HERE = Path(__file__).parent
ROOT = HERE.parents[2]
CHART = ROOT / "deploy/helm/crdtkv"
#: Of `.ci/private_kubernetes`. The files of the operator are there too, so a later run can go on with other steps.
WORK = Path(os.environ["WORK"])
CONFIG = WORK / "datacenters.yaml"
WAIT_S = 400

_ACCESS = yaml.safe_load((WORK / "kubeconfig").read_text())
_TLS = ssl.create_default_context(cafile=WORK / "cert.pem")


def run(*command, given=None):
    done = subprocess.run(
        command, input=given, capture_output=True, text=True, cwd=WORK, timeout=2 * WAIT_S, check=False
    )
    assert done.returncode == 0, f"{command} exits with {done.returncode}:\n{done.stdout}{done.stderr}"
    return done.stdout


def kubectl(*arguments, dc="eu", given=None):
    return run("kubectl", "-n", f"crdtkv-{dc}", *arguments, given=given)


def helm(verb, *arguments, dc="eu"):
    return run("helm", verb, "crdtkv", *arguments, "-n", f"crdtkv-{dc}")


def in_client_pod(*arguments):
    return kubectl("exec", "deployment/client", "--", "crdtkv", *arguments)


def crdtkv(*arguments):
    return run(
        "env",
        f"PYTHONPATH={ROOT}",
        sys.executable,
        "-m",
        "crdtkv.cli",
        *arguments,
        "--config",
        CONFIG,
        "--directory",
        "certs",
    )


def provision(*options):
    crdtkv("provision", "--operator", "admin", "--client", "web", "--bundles", "machines", "--helm-values", *options)


def release(verb, *options, dc="eu", **changed):
    """Install or upgrade a data center, with the values of earlier calls and the `changed` ones."""
    site = WORK / f"site.{dc}.json"
    site.write_text(json.dumps((json.loads(site.read_text()) if site.exists() else {}) | changed))
    helm(verb, CHART, "-f", f"machines/values.{dc}.yaml", "-f", HERE / "values.yaml", "-f", site, *options, dc=dc)


def until(what, condition):
    """Return the first result of `condition` that is true."""
    deadline = time.monotonic() + WAIT_S
    while not (result := condition()):
        assert time.monotonic() < deadline, f"timed out waiting for {what}"
        time.sleep(1)
    return result


def _fetched(url, token, timeout):
    request = urllib.request.Request(url, headers={"Authorization": f"Bearer {token}"})
    with urllib.request.urlopen(request, timeout=timeout, context=_TLS) as response:
        return json.load(response)


def get(kind, name="", dc="eu"):
    """Return an object or a list of them, None if there is none. To poll with kubectl would take half a core."""
    group = {"statefulsets": "apis/apps/v1", "cronjobs": "apis/batch/v1"}.get(kind, "api/v1")
    url = f"{_ACCESS['clusters'][0]['cluster']['server']}/{group}/namespaces/crdtkv-{dc}/{kind}/{name}"
    try:
        return _fetched(url.rstrip("/"), _ACCESS["users"][0]["user"]["token"], 60)
    except urllib.error.HTTPError as error:
        if error.code != 404:
            raise
        return None


def address(pod, dc="eu"):
    return (get("pods", pod, dc) or {}).get("status", {}).get("podIP")


def status(node, dc="eu"):
    """Return the status of a node, None if it does not answer."""
    if not (host := address(node, dc)):
        return None
    try:
        return _fetched(f"http://{host}:7480/status", (WORK / "certs/http.token").read_text().strip(), 3)
    except OSError:
        return None


def processes(*pods):
    """Return what changes when one of these pods, or its container, restarts."""
    return [get("pods", pod)["status"]["containerStatuses"][0]["containerID"] for pod in pods]


def replicas(dc="eu"):
    return get("statefulsets", dc, dc)["spec"]["replicas"]


def is_settled(size, dc="eu"):
    """Return whether so many nodes are the ring, and their pods are the only ones, up to date and ready."""
    nodes = get("statefulsets", dc, dc)
    counts = [nodes["status"].get(count) for count in ("replicas", "availableReplicas", "updatedReplicas")]
    if counts != [size] * 3 or nodes["status"]["observedGeneration"] != nodes["metadata"]["generation"]:
        return False
    ring = {f"{dc}-{ordinal}": 1 for ordinal in range(size)}
    told = [status(name, dc) for name in ring]
    return all(one and one["ring"] == ring and not one["ring_change"] and not one["former_shards"] for one in told)


def settle(size, dc="eu"):
    until(f"{size} nodes in {dc}", lambda: is_settled(size, dc))


def resize_to(size):
    """Wait for a new size of eu. On the way, no pod is removed while the ring has it."""

    def is_done():
        before, pods, after = status("eu-0"), replicas(), status("eu-0")
        if before and after:
            assert all(int(name[3:]) < pods for name in before["ring"].keys() & after["ring"].keys()), (pods, after)
        return is_settled(size)

    until(f"{size} nodes", is_done)


def tell_writer(command):
    with socket.create_connection((address("writer"), PORT), WAIT_S) as link, link.makefile() as answers:
        link.sendall(f"{command}\n".encode())
        return json.loads(answers.readline())


def check(dc):
    """Require that a data center has what the writer wrote, and that all requests since the last check succeeded."""
    time.sleep(1)  # so that there are some
    told = tell_writer(f"check {dc}")
    assert (told["wrong"], told["failed"], told["succeeded"] > 0) == ([], {}, True), told
    return told
