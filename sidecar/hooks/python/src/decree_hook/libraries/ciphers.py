"""Covers bcrypt's salts, and the time and randomness of Fernet in the releases that implement it natively."""

from __future__ import annotations

from base64 import b64encode, urlsafe_b64encode
from string import ascii_lowercase, ascii_uppercase, digits

from ..clock import SECOND, now
from ..context import Scope, command_scope
from ..patching import extend_type, named_like, rebind
from . import correct_results, random_bytes, warn

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import Any

_ALPHANUMERIC = (ascii_uppercase + ascii_lowercase + digits).encode()
_BCRYPT_ALPHABET = bytes.maketrans(_ALPHANUMERIC + b"+/", b"./" + _ALPHANUMERIC)
_SALT_LENGTH = 22


def patch_bcrypt(module: Any) -> None:
    def gensalt(scope: Scope, real: bytes, *_: object, **__: object) -> bytes:
        return real[:-_SALT_LENGTH] + b64encode(random_bytes(scope, 16)).translate(_BCRYPT_ALPHABET)[:_SALT_LENGTH]

    correct_results(module, {"gensalt": gensalt})


def _seconds(scope: Scope) -> int:
    return now(scope.copy()) // SECOND  # An extra read must not count in generator 1.


def _in_commands(original: Any, replacement: Callable[..., Any]) -> Any:
    def method(*args: Any, **kwargs: Any) -> Any:
        scope = command_scope()
        return original(*args, **kwargs) if scope is None else replacement(scope, *args, **kwargs)

    return named_like(original, method)


def patch_fernet(module: Any) -> None:
    cls = module.Fernet
    if hasattr(cls.encrypt, "__code__"):
        return
    if not hasattr(cls, "_encrypt_from_parts"):
        warn(module.__name__, "tokens")
        return
    real_decrypt = cls.decrypt

    def encrypt(scope: Scope, self: Any, data: bytes) -> Any:
        return self.encrypt_at_time(data, _seconds(scope))

    def encrypt_at_time(scope: Scope, self: Any, data: bytes, current_time: int) -> Any:
        return self._encrypt_from_parts(data, current_time, random_bytes(scope, 16))

    def decrypt(scope: Scope, self: Any, token: bytes, ttl: int | None = None) -> Any:
        return real_decrypt(self, token) if ttl is None else self.decrypt_at_time(token, ttl, _seconds(scope))

    def generate_key(scope: Scope, _cls: type) -> bytes:
        return urlsafe_b64encode(random_bytes(scope, 32))

    functions = (encrypt, encrypt_at_time, decrypt, generate_key)
    methods = {function.__name__: _in_commands(vars(cls)[function.__name__], function) for function in functions}
    extend_type(cls, {**methods, "generate_key": classmethod(methods["generate_key"])})
    _patch_multi_fernet(module.MultiFernet)


def _patch_multi_fernet(base: Any) -> None:
    """The native class is final and does not expose its keys, so a wrapper takes its place."""

    class MultiFernet:
        __module__, __qualname__ = "cryptography.fernet", "MultiFernet"

        def __init__(self, fernets: Any) -> None:
            fernets = list(fernets)
            self._native, self._primary = base(fernets), fernets[0]

        def decrypt_at_time(self, msg: bytes, ttl: int, current_time: int) -> Any:
            return self._native.decrypt_at_time(msg, ttl, current_time)

        def extract_timestamp(self, msg: bytes) -> Any:
            return self._native.extract_timestamp(msg)

        def encrypt(self, msg: bytes) -> Any:
            return self._primary.encrypt(msg)

        def encrypt_at_time(self, msg: bytes, current_time: int) -> Any:
            return self._primary.encrypt_at_time(msg, current_time)

        def rotate(self, msg: bytes) -> Any:
            return self.encrypt_at_time(self.decrypt(msg), self.extract_timestamp(msg))

        def decrypt(self, msg: bytes, ttl: int | None = None) -> Any:
            scope = command_scope()
            if scope is None or ttl is None:
                return self._native.decrypt(msg, ttl)
            return self.decrypt_at_time(msg, ttl, _seconds(scope))

    rebind({id(base): MultiFernet})
