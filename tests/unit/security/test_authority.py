"""Authorities: ours passes strict verification, and a company's own can sign."""

import ssl
from datetime import UTC, datetime, timedelta

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa

from crdtkv.errors import ConfigError
from crdtkv.security.authority import create_authority, issue
from crdtkv.security.certificates import _presented, node_certificates
from crdtkv.security.issued import issued_in
from crdtkv.security.principal import Principal

NODE = Principal("shop", "node", "eu-1", "eu")
PEM = serialization.Encoding.PEM
KEYS = {
    "ecdsa": lambda: ec.generate_private_key(ec.SECP384R1()),
    "rsa": lambda: rsa.generate_private_key(65537, 2048),
    "ed25519": ed25519.Ed25519PrivateKey.generate,
}


def write_key(directory, key, password=None):
    encryption = serialization.BestAvailableEncryption(password) if password else serialization.NoEncryption()
    (directory / "ca.key").write_bytes(key.private_bytes(PEM, serialization.PrivateFormat.PKCS8, encryption))


def test_our_certificates_pass_strict_verification(tmp_path):
    create_authority(tmp_path, "shop")
    issue(tmp_path, NODE, 1)
    certificates = node_certificates(tmp_path, "eu-1")
    for context in (certificates.server, certificates.client):
        context.verify_flags |= ssl.VERIFY_X509_STRICT
    assert Principal.in_certificate(_presented(certificates.server, certificates.client)) == NODE


@pytest.mark.parametrize("kind", KEYS)
def test_an_intermediate_authority_of_a_company_signs_and_is_trusted(tmp_path, kind):
    key, now = KEYS[kind](), datetime.now(UTC)
    root, middle = (x509.Name.from_rfc4514_string(f"CN={name}") for name in ("root", "middle"))
    certificate = (
        x509.CertificateBuilder(root, middle, key.public_key(), 1, now - timedelta(1), now + timedelta(9))
        .add_extension(x509.BasicConstraints(True, None), True)
        .add_extension(x509.SubjectKeyIdentifier(b"derived in another way"), False)
        .add_extension(x509.SubjectAlternativeName([x509.DNSName("ca.example.com")]), False)
        .sign(KEYS["ecdsa"](), hashes.SHA256())
    )
    (tmp_path / "ca.crt").write_bytes(certificate.public_bytes(PEM))
    write_key(tmp_path, key)
    issue(tmp_path, NODE, 1)
    assert node_certificates(tmp_path, "eu-1").principal == NODE
    assert [one.principal for one in issued_in(tmp_path)] == [None, NODE]


@pytest.mark.parametrize(("password", "reason"), [(None, "is not the key of any"), (b"secret", "is encrypted")])
def test_a_key_that_cannot_sign_is_refused_with_the_reason(tmp_path, password, reason):
    create_authority(tmp_path, "shop")
    write_key(tmp_path, KEYS["ecdsa"](), password)
    with pytest.raises(ConfigError, match=reason):
        issue(tmp_path, NODE, 1)
