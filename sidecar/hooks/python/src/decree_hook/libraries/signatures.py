"""Derives the nonces of PyCryptodome's and python-ecdsa's signatures, from generator 5 on.

Both draw them from `os.urandom`. Two signatures with one nonce reveal the private key, and replicas or replays can sign
different messages in the same command. A nonce therefore also derives from the key and the message.
"""

from __future__ import annotations

from functools import cache
from hashlib import sha256

from .. import report
from ..context import command_scope, stream
from ..patching import replaces

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

# These make the bias of a remainder negligible.
_EXTRA_BYTES = 16


def _nonce(order: int, private_key: int, digest: bytes) -> int | None:
    """Returns None if the library should draw the nonce. This derivation is a stored format.

    A second signature of the same message gets the stream's next draw, because some programs sign until the result
    has a certain form.
    """
    scope = command_scope()
    if scope is None:
        return None
    if not scope.request.capabilities.signature_nonces:
        _warn_once(
            "a command signed under a generator that can repeat nonces. "
            "Set app.deterministic.generator to 5 or later, and then rotate the signing key."
        )
        return None
    # The entropy retains the stream's name, which should not contain the key.
    name = sha256(b"%x/%x/%b" % (order, private_key, digest)).hexdigest()
    return stream(scope).integer(f"signature/{name}", order.bit_length() // 8 + _EXTRA_BYTES) % (order - 1) + 1


@cache
def _warn_once(message: str) -> None:
    report.warn(message)


def patch_pycryptodome(module: Any) -> None:
    _patch_scheme(module.FipsDsaSigScheme, "x", module.Integer)
    _patch_scheme(module.FipsEcDsaSigScheme, "d", module.Integer)


def _patch_scheme(cls: Any, key_attribute: str, integer_type: Any) -> None:
    real_compute = cls._compute_nonce

    @replaces(cls, "_compute_nonce")
    def compute_nonce(self: Any, msg_hash: Any) -> Any:
        nonce = _nonce(int(self._order), int(getattr(self._key, key_attribute)), msg_hash.digest())
        return real_compute(self, msg_hash) if nonce is None else integer_type(nonce)


def patch_ecdsa(module: Any) -> None:
    real_sign = module.SigningKey.sign_number

    @replaces(module.SigningKey, "sign_number")
    def sign_number(self: Any, number: int, entropy: Any = None, k: int | None = None) -> Any:
        # The library rejects an EdDSA key here, which has no multiplier.
        if k is None and hasattr(self.privkey, "secret_multiplier"):
            k = _nonce(int(self.privkey.order), int(self.privkey.secret_multiplier), b"%x" % int(number))
        return real_sign(self, number, entropy, k)
