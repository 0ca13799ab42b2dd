"""Gives the sidecar the certificates that the process trusts, because it makes the routed TLS connections."""

from __future__ import annotations

import os
import re
from functools import cache

from .. import files, report

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Iterator

MAX_BYTES = 4 << 20
VARIABLES = ("SSL_CERT_FILE", "REQUESTS_CA_BUNDLE", "CURL_CA_BUNDLE", "AWS_CA_BUNDLE", "SSL_CERT_DIR")

# Such a file can also hold a private key, which must stay in the application.
_CERTIFICATE = rb"-----BEGIN CERTIFICATE-----[A-Za-z0-9+/=\s]+-----END CERTIFICATE-----"


@cache
def publish() -> None:
    """Only the first call has an effect. A thread that calls meanwhile writes the same, so it need not wait."""
    bundle = bytearray()
    for certificate in dict.fromkeys(found for path in _paths() for found in _certificates(path)):
        if len(bundle) + len(certificate) >= MAX_BYTES:
            report.warn(f"the trusted certificates exceed {MAX_BYTES >> 20} MiB, so the sidecar gets only the first.")
            break
        bundle += certificate + b"\n"
    try:
        files.publish_status("trust.pem", bytes(bundle))
    except OSError as error:
        report.warn(f"the hook cannot give the trusted certificates to the sidecar: {error}.")


def _paths() -> Iterator[str]:
    """Yields the files that the variables name before the default one, so that the size limit spares them."""
    for variable in VARIABLES:
        value = os.environ.get(variable, "")
        for path in value.split(os.pathsep) if variable == "SSL_CERT_DIR" else [value]:
            try:
                yield from (os.path.join(path, name) for name in sorted(os.listdir(path)))
            except OSError:
                yield path
    try:
        import ssl
    except ImportError:
        return
    yield ssl.get_default_verify_paths().openssl_cafile


def _certificates(path: str) -> list[bytes]:
    if not os.path.isfile(path):
        return []
    try:
        with open(path, "rb") as file:
            return re.findall(_CERTIFICATE, file.read(2 * MAX_BYTES))
    except OSError:
        return []  # The application cannot read it either.
