"""Where hosts keep their authorities. A release runs this file as `sitecustomize.py`, so that its OpenSSL uses them.

That OpenSSL was not built for the host's distribution, so it does not know where the certificates are. And since
3.13, Python refuses private authorities that curl and Docker accept, such as one from a plain `openssl req -x509`.
"""

# ruff: noqa: PTH112, PTH120 - every command runs this, and pathlib takes milliseconds to import

import os
import sys

BUNDLES = (
    "/etc/ssl/certs/ca-certificates.crt",  # Debian, Ubuntu and Arch
    "/etc/pki/tls/certs/ca-bundle.crt",  # Fedora and its relatives
    "/etc/ssl/ca-bundle.pem",  # SUSE
    "/etc/ssl/cert.pem",  # macOS
)
DIRECTORY = "/etc/ssl/certs"
VARIABLES = frozenset({"SSL_CERT_FILE", "SSL_CERT_DIR"})
"""If one is set, it names the authorities instead."""


class _UsualChecks:
    """Turns off the strict checks of a certificate's form for `ssl`, and for the libraries that copy its defaults.

    Neither truststore nor those libraries have a setting for it. This is an import hook because loading OpenSSL at
    once would slow every command by a third.
    """

    def find_spec(self, name: str, *_: object) -> None:
        """Change the flag just before `ssl` reads it, and leave the import to the other finders."""
        if name == "ssl":
            vars(__import__("_ssl"))["VERIFY_X509_STRICT"] = 0


def configure_openssl() -> None:
    """Make this process use the host's authorities and curl's checks. Call it before anything imports `ssl`."""
    sys.meta_path.insert(0, _UsualChecks())
    if not VARIABLES.isdisjoint(os.environ):
        return

    own_bundle = f"{os.path.dirname(__file__)}/certifi/cacert.pem"  # a release has it, for a host that has none
    if bundle := next(filter(os.path.isfile, (*BUNDLES, own_bundle)), ""):
        os.environ["SSL_CERT_FILE"] = bundle
    if os.path.isdir(DIRECTORY):
        os.environ["SSL_CERT_DIR"] = DIRECTORY


if __name__ == "sitecustomize":
    configure_openssl()
