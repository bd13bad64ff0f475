"""Who a certificate names, and whether a handshake agrees."""

import pytest

from crdtkv.errors import ProtocolError
from crdtkv.security.principal import Principal
from crdtkv.wire.messages import Hello

NODE = Principal("shop", "node", "eu-1", "eu")
WEB = Principal("shop", "client", "web")


@pytest.mark.parametrize(
    ("principal", "uri"),
    [
        (NODE, "crdtkv://shop/node/eu/eu-1"),
        (WEB, "crdtkv://shop/client/web"),
        (Principal("shop", "operator", "ann"), "crdtkv://shop/operator/ann"),
    ],
)
def test_a_principal_is_a_uri(principal: Principal, uri: str) -> None:
    assert str(principal) == uri
    assert Principal.from_uri(uri) == principal
    assert Principal.in_certificate({"subjectAltName": (("DNS", "shop"), ("URI", uri))}) == principal


@pytest.mark.parametrize(
    "names",
    [
        (),
        (("DNS", "crdtkv://shop/client/web"),),
        (("URI", "crdtkv://shop/client/web"), ("URI", "crdtkv://shop/operator/web")),
        (("URI", "crdtkv://shop/node/eu-1"),),
        (("URI", "crdtkv://shop/client/web/more"),),
        (("URI", "crdtkv://shop/admin/web"),),
        (("URI", "crdtkv://shop/client/"),),
        (("URI", "crdtkv://shop/client/a b"),),
        (("URI", "https://shop/client/web"),),
    ],
)
def test_a_certificate_names_exactly_one(names: tuple[tuple[str, str], ...]) -> None:
    with pytest.raises(ProtocolError):
        Principal.in_certificate({"subjectAltName": names})


def test_a_handshake_says_what_the_certificate_says() -> None:
    NODE.check(Hello("shop", "eu", "node", "eu-1"))
    WEB.check(Hello("shop", "", "client", "python-77"))
    WEB.check(Hello("", "us", "client", "python-77"))  # a client with an address alone does not know the cluster
    NODE.check(Hello("shop", "", "client", "probe"))


@pytest.mark.parametrize(
    ("principal", "hello"),
    [
        (WEB, Hello("shop", "eu", "node", "web")),
        (WEB, Hello("other", "", "client", "python-77")),
        (NODE, Hello("shop", "eu", "node", "eu-2")),
        (NODE, Hello("shop", "us", "node", "eu-1")),
        (NODE, Hello("other", "eu", "node", "eu-1")),
        (NODE._replace(role="operator"), Hello("shop", "eu", "node", "eu-1")),
    ],
)
def test_nobody_speaks_for_another_one(principal: Principal, hello: Hello) -> None:
    with pytest.raises(ProtocolError, match=r"belongs to .*, not to"):
        principal.check(hello)
