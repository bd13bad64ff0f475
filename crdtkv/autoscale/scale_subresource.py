"""`Scale`: the number of replicas of one StatefulSet, through the Kubernetes API.

It makes two kinds of request, so it needs no client library, and only `get` and `patch` on `statefulsets/scale`.
"""

import asyncio
import contextlib
import http.client
import json
import os
import ssl
from pathlib import Path

from crdtkv.errors import ConfigError, CrdtkvError

SERVICE_ACCOUNT = Path("/var/run/secrets/kubernetes.io/serviceaccount")
_ANSWER_WITHIN_S = 10.0


class ScaleError(CrdtkvError):
    """The API server did not answer, or refused. A change may have been made nevertheless."""


class Scale:
    """The scale of the StatefulSet `name`, in the namespace and with the credentials of a service `account`."""

    def __init__(self, name: str, host: str, port: int, account: Path) -> None:
        self.name = name
        self._host, self._port = host, port
        self._account = account

    @classmethod
    def in_this_pod(cls, name: str) -> "Scale":
        """Use the pod's service account. Raises `ConfigError` if there is none."""
        host, port = os.environ.get("KUBERNETES_SERVICE_HOST"), os.environ.get("KUBERNETES_SERVICE_PORT", "")
        if not host or not port.isdecimal() or not (SERVICE_ACCOUNT / "token").exists():
            raise ConfigError("--stateful-set works only in a Kubernetes pod that has a service account token")
        return cls(name, host, int(port), SERVICE_ACCOUNT)

    async def replicas(self) -> int:
        """Return the desired number of pods. Raises `ScaleError`."""
        return await asyncio.to_thread(self._request, "GET", None)

    async def resize(self, replicas: int) -> None:
        """Set the desired number of pods; that may still happen after a cancellation. Raises `ScaleError`."""
        await asyncio.to_thread(self._request, "PATCH", json.dumps({"spec": {"replicas": replicas}}))

    def _request(self, method: str, body: str | None) -> int:
        try:
            # The kubelet replaces the token, so it is read each time.
            namespace, token = ((self._account / file).read_text().strip() for file in ("namespace", "token"))
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            context.load_verify_locations(self._account / "ca.crt")
            connection = http.client.HTTPSConnection(self._host, self._port, timeout=_ANSWER_WITHIN_S, context=context)
            with contextlib.closing(connection):
                path = f"/apis/apps/v1/namespaces/{namespace}/statefulsets/{self.name}/scale"
                headers = {"Authorization": f"Bearer {token}", "Content-Type": "application/merge-patch+json"}
                connection.request(method, path, body, headers)
                response = connection.getresponse()
                answer = response.read().decode()
            if response.status != 200:
                raise ScaleError(f"statefulset/{self.name}: Kubernetes answers {response.status}: {answer:.400}")
            return int(json.loads(answer)["spec"].get("replicas", 0))
        except (OSError, ValueError, KeyError, http.client.HTTPException) as error:
            raise ScaleError(f"statefulset/{self.name}: the request to Kubernetes failed: {error}") from None
