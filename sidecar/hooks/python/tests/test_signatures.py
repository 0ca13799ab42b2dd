"""The nonces of signatures. A change that fails a vector breaks the replay of logs."""

import random
from collections.abc import Callable
from typing import Any

import ecdsa
import pytest
from Crypto.Hash import SHA256
from Crypto.PublicKey import DSA, ECC
from Crypto.Signature import DSS
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec

from decree_hook.libraries import signatures
from support import command, in_command, read

# Takes a private key and a message. Returns the start of the signature, which depends only on the nonce.
Signer = Callable[[int, bytes], str]

DOMAIN = DSA.generate(1024, random.Random(1).randbytes)


def python_ecdsa(secret: int, message: bytes) -> str:
    key = ecdsa.SigningKey.from_secret_exponent(secret, ecdsa.NIST256p)
    signature = key.sign(message)
    assert key.verifying_key.verify(signature, message)
    return signature[:8].hex()


def pycryptodome(key: Any, message: bytes) -> str:
    scheme = DSS.new(key, "fips-186-3")
    signature = scheme.sign(SHA256.new(message))
    scheme.verify(SHA256.new(message), signature)
    return signature[:8].hex()


def pycryptodome_ecdsa(secret: int, message: bytes) -> str:
    return pycryptodome(ECC.construct(curve="P-256", d=secret), message)


def pycryptodome_dsa(secret: int, message: bytes) -> str:
    numbers = pow(DOMAIN.g, secret, DOMAIN.p), DOMAIN.g, DOMAIN.p, DOMAIN.q, secret
    return pycryptodome(DSA.construct(numbers, consistency_check=False), message)


@pytest.mark.parametrize("sign", [python_ecdsa, pycryptodome_ecdsa, pycryptodome_dsa])
def test_a_nonce_depends_on_the_command_the_key_and_the_message(sign: Signer) -> None:
    with command(generator=5):
        original = sign(7, b"a")
        assert sign(7, b"a") != original
    assert in_command(lambda: sign(7, b"a"), generator=5) == original
    assert in_command(lambda: sign(7, b"b"), generator=5) != original
    assert in_command(lambda: sign(8, b"a"), generator=5) != original
    assert in_command(lambda: sign(7, b"a"), generator=5, entropy="0" * 64) != original
    with read():
        assert sign(7, b"a") != original


@pytest.mark.parametrize(
    ("sign", "version", "expected"),
    [
        (python_ecdsa, 4, "f0cfa20c3ca20020"),
        (python_ecdsa, 5, "a20995560c9da479"),
        (pycryptodome_ecdsa, 4, "620dbe38683fb26c"),
        (pycryptodome_ecdsa, 5, "104ac4a8bbc8b051"),
    ],
)
def test_each_generator_matches_its_vector_and_an_old_one_warns_once(
    sign: Signer, version: int, expected: str, capsys: pytest.CaptureFixture[str]
) -> None:
    signatures._warn_once.cache_clear()
    for _ in range(2):
        assert in_command(lambda: sign(7, b"a"), generator=version) == expected
    assert capsys.readouterr().err.count("rotate the signing key") == (1 if version < 5 else 0)


def test_a_signer_that_follows_rfc_6979_keeps_its_nonce() -> None:
    key = ecdsa.SigningKey.from_secret_exponent(7)
    assert in_command(lambda: key.sign_deterministic(b"a"), generator=5) == key.sign_deterministic(b"a")


def test_native_signatures_have_real_nonces() -> None:
    key = ec.derive_private_key(7, ec.SECP256R1())
    first, second = (in_command(lambda: key.sign(b"a", ec.ECDSA(hashes.SHA256())), generator=5) for _ in range(2))
    assert first != second
