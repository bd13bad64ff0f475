"""The steps of the drill. Each needs `install`, and otherwise begins and ends with three nodes in eu."""

import json
import socket
import ssl
import time

import yaml

from .cluster import (
    CONFIG,
    HERE,
    ROOT,
    WORK,
    address,
    check,
    crdtkv,
    get,
    helm,
    in_client_pod,
    kubectl,
    processes,
    provision,
    release,
    replicas,
    resize_to,
    settle,
    status,
    tell_writer,
    until,
)

FIRST = ("eu-0", "eu-1", "eu-2")
DESTINATION = "/backups/shop"


def install():
    CONFIG.write_text((ROOT / "deploy/helm/datacenters.yaml").read_text())
    (WORK / "certs").mkdir(mode=0o700)
    (WORK / "certs/access.yaml").write_text(
        "{roles: {shop: [{bucket: carts, allow: [read, write]}]}, users: {web: [shop]}}"
    )
    provision()
    release("install", "--create-namespace", "--wait")
    in_client_pod("put", "greeting", "hello")
    settle(3)
    kubectl("create", "configmap", "writer", f"--from-file={HERE / 'writer.py'}")
    kubectl("create", "-f", HERE / "objects.yaml")
    kubectl("wait", "--for=condition=Ready", "pod/writer", "--timeout=300s")


def load():
    """Load grows the ring to five nodes, and its end shrinks it. The other nodes keep running, and volumes stay."""
    before = processes(*FIRST)
    # The wait under the steady load varies tenfold with the machine's other work, so no target lies safely above it.
    # A node with at most ten requests a second (`load_meter.NOTICED_PER_S`) reports none, on any machine.
    tell_writer("slow")
    release("upgrade", minNodes=3, maxNodes=5, autoscaler={"targetWait": 0.01})
    tell_writer("load")
    resize_to(5)
    tell_writer("unload")
    resize_to(3)
    release("upgrade", minNodes=0, maxNodes=0)
    tell_writer("steady")
    assert processes(*FIRST) == before
    assert get("persistentvolumeclaims", "data-eu-4")["status"]["phase"] == "Bound"


def killed_autoscaler():
    """It dies in the middle of a join, which reuses a volume if `load` has run, and of a leave."""
    before = processes(*FIRST)
    for size in (4, 3):
        release("upgrade", nodes=size)
        until("the ring to change", lambda: (status("eu-0") or {}).get("ring_change"))
        kubectl("delete", "pod", "-l", "app.kubernetes.io/name=crdtkv-autoscaler", "--force", "--grace-period=0")
        resize_to(size)
    assert processes(*FIRST) == before


def rollout():
    """With four nodes, where a quorum may need a node that has just restarted. Helm leaves the replicas alone."""
    release("upgrade", nodes=4)
    resize_to(4)
    before = processes(*FIRST, "eu-3")
    release("upgrade", resources={"requests": {"memory": "129Mi"}})
    assert replicas() == 4
    settle(4)
    assert not {*before} & {*processes(*FIRST, "eu-3")}
    release("upgrade", nodes=3)
    resize_to(3)
    generation = get("statefulsets", "eu")["metadata"]["generation"]
    release("upgrade", autoscaler={"downAfterSeconds": 9})
    helm("rollback")
    assert get("statefulsets", "eu")["metadata"]["generation"] == generation


def sigterm():
    """A node that waits to join ends in order, even as the first process of its container."""
    spec = get("statefulsets", "eu")["spec"]["template"]["spec"]
    spec |= {"restartPolicy": "Never", "shareProcessNamespace": False}
    spec["volumes"].append({"name": "data", "emptyDir": {}})
    spec["containers"][0]["args"][1] = "eu-4"
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "starting"}, "spec": spec}
    kubectl("create", "-f", "-", given=json.dumps(pod))

    def container():
        return get("pods", "starting")["status"].get("containerStatuses", [{}])[0]

    until("the node to start", lambda: container().get("started"))
    assert "not in the ring" in until("its log", lambda: kubectl("logs", "starting", "--tail=1"))
    kubectl("exec", "starting", "--", "sh", "-c", "kill -TERM 1")
    assert until("its end", lambda: container()["state"].get("terminated"))["exitCode"] == 0
    kubectl("delete", "pod", "starting")


def lost_volume():
    before = get("persistentvolumeclaims", "data-eu-1")["spec"]["volumeName"]
    kubectl("delete", "pvc", "data-eu-1", "--wait=false")
    kubectl("delete", "pod", "eu-1")
    until("eu-1 to be filled", lambda: (status("eu-1") or {}).get("standing") == "member")
    settle(3)
    assert get("persistentvolumeclaims", "data-eu-1")["spec"]["volumeName"] != before


def renewal():
    """NATS and the nodes serve new certificates, without a restart."""
    before = processes(*FIRST, "nats-0")
    for command in (["create-node"], ["create-operator", "admin"], ["create-client", "web"]):
        crdtkv("cert", *command, "--overwrite")
    provision("--overwrite")
    release("upgrade")
    for pod, port, file in [("nats-0", 4222, "nats.eu"), *((name, 7400, f"node.{name}") for name in FIRST)]:
        issued = ssl.PEM_cert_to_DER_cert((WORK / f"certs/{file}.crt").read_text())
        until(f"the new certificate of {pod}", lambda: _served_by(pod, port) == issued)  # noqa: B023
    assert processes(*FIRST, "nats-0") == before


def _served_by(pod, port):
    context = ssl.create_default_context(cafile=WORK / "certs/ca.crt")
    context.check_hostname = False
    context.load_cert_chain(WORK / "certs/operator.admin.crt", WORK / "certs/operator.admin.key")
    with socket.create_connection((address(pod), port), 30) as link:
        if port == 4222:
            link.makefile("rb").readline()  # NATS greets before TLS
        with context.wrap_socket(link) as secured:
            return secured.getpeercert(binary_form=True)


def second_datacenter():
    config = yaml.safe_load(CONFIG.read_text())
    config["datacenters"]["us"] = json.loads(json.dumps(config["datacenters"]["eu"]).replace("eu", "us"))
    CONFIG.write_text(yaml.safe_dump(config, sort_keys=False))
    provision()
    release("upgrade", "--wait")
    settle(3)
    release("install", "--create-namespace", "--wait", dc="us")
    until("the nodes of us", lambda: all(_is_found(f"us-{ordinal}", "us") for ordinal in range(3)))
    in_client_pod("datacenter", "add", "us")
    settle(3, "us")
    check("us")


def _is_found(node, dc):
    """Return whether a node answers, and DNS no longer remembers that its name did not exist."""
    try:
        return status(node, dc) and socket.gethostbyname(f"{node}.nodes.crdtkv-{dc}.svc.cluster.local")
    except socket.gaierror:
        return False


def restore():
    """Every volume but that of the backups is lost. A scheduled backup and the archive bring everything back."""
    backup = {"destination": DESTINATION, "claim": "backups"}
    release("upgrade", backup=backup | {"schedule": "* * * * *", "archiver": True})
    until("a scheduled backup", lambda: get("cronjobs", "backup").get("status", {}).get("lastSuccessfulTime"))
    release("upgrade", "--wait", backup=backup | {"archiver": True})
    # An archive lacks the last seconds, so the writer waits for it. Then any loss is a fault.
    tell_writer("pause")
    paused_s = time.time()
    check("eu")
    until("the archive", lambda: _archived_until_s() > paused_s + 3)

    config = yaml.safe_load(CONFIG.read_text())
    for dc in config["datacenters"]:
        helm("uninstall", "--wait", dc=dc)
    for dc in config["datacenters"]:
        claims = [one["metadata"]["name"] for one in get("persistentvolumeclaims", dc=dc)["items"]]
        assert f"data-{dc}-0" in claims
        kubectl("delete", "pvc", *(name for name in claims if name != "backups"), dc=dc)
    tell_writer("resume")

    CONFIG.write_text(yaml.safe_dump(config | {"await_restore": True}, sort_keys=False))
    provision()
    for dc in config["datacenters"]:
        release("install", dc=dc, backup=backup if dc == "eu" else {})
    for dc in config["datacenters"]:
        settle(3, dc)
    in_client_pod("backup", "restore", DESTINATION, "--at", "latest")
    until("the writer to go on", _writes_again)
    for dc in config["datacenters"]:
        check(dc)


def _archived_until_s():
    in_client_pod("put", "greeting", "again")  # an idle archiver stores only one object a minute
    listed = json.loads(in_client_pod("backup", "list", DESTINATION, "--json"))
    time.sleep(2)
    return max((span["until_s"] for backup in listed for span in backup.get("recoverable", ())), default=0)


def _writes_again():
    told = tell_writer("check eu")
    assert not told["wrong"], told
    time.sleep(2)
    return told["succeeded"] and not told["failed"]


STEPS = [install, load, killed_autoscaler, rollout, sigterm, lost_volume, renewal, second_datacenter, restore]
