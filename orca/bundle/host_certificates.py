"""Make a release's OpenSSL trust what its host trusts. A release has this file as `sitecustomize.py`.

That OpenSSL was not built for the host's distribution, so it does not know where the certificates are.
"""

# ruff: noqa: PTH112, PTH120 - every command runs this, and pathlib takes milliseconds to import

import os

_BUNDLES = (
    "/etc/ssl/certs/ca-certificates.crt",  # Debian, Ubuntu and Arch
    "/etc/pki/tls/certs/ca-bundle.crt",  # Fedora and its relatives
    "/etc/ssl/ca-bundle.pem",  # SUSE
    "/etc/ssl/cert.pem",  # macOS
    f"{os.path.dirname(__file__)}/certifi/cacert.pem",  # a host that has none
)
_DIRECTORY = "/etc/ssl/certs"

if __name__ == "sitecustomize" and not {"SSL_CERT_FILE", "SSL_CERT_DIR"} & os.environ.keys():
    os.environ["SSL_CERT_FILE"] = next(filter(os.path.isfile, _BUNDLES), "")
    if os.path.isdir(_DIRECTORY):
        os.environ["SSL_CERT_DIR"] = _DIRECTORY
