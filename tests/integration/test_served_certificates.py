"""`doctor` judges the certificates that NATS and the nodes present, whatever the files say."""

import shutil
import signal

import pytest

from crdtkv.config.loader import dump
from crdtkv.config.model import ClusterConfig
from crdtkv.local.certificates import with_certificates
from crdtkv.local.cluster import LocalCluster
from crdtkv.security import authority
from crdtkv.security.issued import read_issued
from crdtkv.security.principal import NATS, NODE, Principal
from tests.upgrade.mixed_cluster import datacenter

from .program import run
from .waiting import eventually

pytestmark = [pytest.mark.asyncio(loop_scope="session"), pytest.mark.long]


async def test_doctor_reports_certificates_that_were_renewed_and_not_loaded(tmp_path):
    served, known, nats = tmp_path / "certs", tmp_path / "operator" / "certs", Principal("shop", NATS, "eu")
    plain = {"cluster": "shop", "partitions": 16, "datacenters": {"eu": datacenter(["eu-1"])}}
    config = with_certificates(ClusterConfig.model_validate(plain), served)
    security = config.security.model_copy(update={"certificates": str(known)})
    shutil.copytree(served, known)
    (known / "nats.eu.crt").unlink()  # as in an operator's bundle
    (known.parent / "datacenters.yaml").write_text(dump(config.model_copy(update={"security": security})))

    async def problems():
        return (await run("doctor", "--json", cwd=known.parent)).json["certificates are valid"]

    async with LocalCluster(config, tmp_path) as cluster:
        assert await problems() == []
        where = f"the certificate in use on NATS at {config.datacenters['eu'].nats.url}"
        authority.issue(served, nats, 10, overwrite=True)
        cluster.nats["eu"].process.send_signal(signal.SIGHUP)
        [ending] = await eventually(problems, bool)
        assert ending.startswith(f"{where} expires on")
        assert "renew it" in ending

        [old] = read_issued(served / "nats.eu.crt", ())
        shutil.copy(authority.issue(served, nats, 400, overwrite=True), known)
        authority.issue(known, Principal("shop", NODE, "eu-1", "eu"), 400, overwrite=True)
        of_nats, of_node = await problems()
        assert of_nats.endswith(f"one in {known / 'nats.eu.crt'}: distribute the current bundle, and reload NATS")
        assert of_node.startswith("the certificate in use on eu-1 expires on")
        assert "is not the renewed one" in of_node

        (known / "revoked.txt").write_text(f"{old.serial:X}\n")
        assert any(line.startswith(f"{where} is not accepted (certificate revoked)") for line in await problems())
        (known / "revoked.txt").unlink()
        cluster.nats["eu"].process.send_signal(signal.SIGHUP)
        await eventually(problems, lambda lines: lines == [of_node])
