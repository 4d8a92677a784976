"""Make a release's OpenSSL trust what its host trusts. A release has this file as `sitecustomize.py`.

That OpenSSL was not built for the host's distribution, so it does not know where the certificates are. And since
3.13, Python refuses private authorities that curl and Docker accept, such as one from a plain `openssl req -x509`.
"""

# ruff: noqa: PTH112, PTH120 - every command runs this, and pathlib takes milliseconds to import

import os
import sys

_BUNDLES = (
    "/etc/ssl/certs/ca-certificates.crt",  # Debian, Ubuntu and Arch
    "/etc/pki/tls/certs/ca-bundle.crt",  # Fedora and its relatives
    "/etc/ssl/ca-bundle.pem",  # SUSE
    "/etc/ssl/cert.pem",  # macOS
    f"{os.path.dirname(__file__)}/certifi/cacert.pem",  # a host that has none
)
_DIRECTORY = "/etc/ssl/certs"


class _UsualChecks:
    """Turns off the strict checks of a certificate's form for `ssl`, and for the libraries that copy its defaults.

    This is an import hook because loading OpenSSL at once would slow every command by a third.
    """

    def find_spec(self, name: str, *_: object) -> None:
        """Change the flag just before `ssl` reads it, and leave the import to the other finders."""
        if name == "ssl":
            vars(__import__("_ssl"))["VERIFY_X509_STRICT"] = 0


def _use_host_authorities() -> None:
    if {"SSL_CERT_FILE", "SSL_CERT_DIR"} & os.environ.keys():
        return
    os.environ["SSL_CERT_FILE"] = next(filter(os.path.isfile, _BUNDLES), "")
    if os.path.isdir(_DIRECTORY):
        os.environ["SSL_CERT_DIR"] = _DIRECTORY


if __name__ == "sitecustomize":
    _use_host_authorities()
    sys.meta_path.insert(0, _UsualChecks())
