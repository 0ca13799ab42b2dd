"""Covers pycurl and curl_cffi. The hook cannot route libcurl's requests, so it refuses them."""

from __future__ import annotations

from functools import partial

from .. import refusals
from ..patching import named_like
from . import checked, guard, set_methods, url_address

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

# libcurl's numbers for options, and for CURLE_COULDNT_CONNECT.
_URL = 10002
_UNIX_SOCKET_PATH = 10231
_CANNOT_CONNECT = 7
_PORTS = {"": 80, "http": 80, "ws": 80, "https": 443, "wss": 443, "ftp": 21, "sftp": 22, "smtp": 25, "smtps": 465}


def _patch_handles(easy: Any, multi: Any, error: refusals.Error) -> None:
    real_setopt = easy.setopt

    def setopt(self: Any, option: Any, value: Any, *args: Any, **kwargs: Any) -> Any:
        result = real_setopt(self, option, value, *args, **kwargs)
        if option == _URL:
            self._decree_url = value.decode("latin-1") if isinstance(value, bytes) else str(value or "")
        elif option == _UNIX_SOCKET_PATH:
            self._decree_is_unix = bool(value)
        return result

    def check(handle: Any) -> None:
        address = url_address(getattr(handle, "_decree_url", ""), _PORTS)
        if address is not None and not getattr(handle, "_decree_is_unix", False):
            refusals.check(*address, error)

    set_methods(easy, {"setopt": named_like(real_setopt, setopt)})
    guard(easy, ("perform", "perform_rb", "perform_rs", "ws_send"), check)
    set_methods(multi, {"add_handle": checked(multi.add_handle, lambda _multi, curl: check(curl))})


def patch_pycurl(module: Any) -> None:
    _patch_handles(module.Curl, module.CurlMulti, partial(module.error, _CANNOT_CONNECT))


def patch_curl_cffi(module: Any) -> None:
    if hasattr(module, "AsyncCurl"):
        _patch_handles(module.Curl, module.AsyncCurl, lambda message: module.CurlError(message, _CANNOT_CONNECT))
