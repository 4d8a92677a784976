"""Trust the host's certificate authorities, or those in `SSL_CERT_FILE` and `SSL_CERT_DIR`.

Libraries load certifi's list instead, which lacks a company's private authority. So a connection gets its context from
`client_context`, or its session from `requests_session`. Apprise and Lexicon take neither, so such libraries run in a
child process that is started with `library_command`.

All accept what curl and Docker accept. Python by itself refuses an authority from a plain `openssl req -x509`.
"""

import os
import runpy
import sys
from typing import TYPE_CHECKING

from orca.host import host_certificates

if TYPE_CHECKING:
    import ssl


def client_context(*, cafile: str | None = None, cadata: str | None = None) -> ssl.SSLContext:
    """Return a context that trusts the given authorities, or else the host's. It blocks, and raises OSError."""
    import ssl

    context = ssl.create_default_context(cafile=cafile, cadata=cadata)
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    if cafile is None and cadata is None and (bundle := _overlooked_bundle()):
        context.load_verify_locations(bundle, host_certificates.DIRECTORY)
    return context


def authorities_file() -> str | None:
    """Return the file with the host's authorities, for a library that would otherwise load certifi's."""
    import ssl

    return _overlooked_bundle() or ssl.get_default_verify_paths().cafile


def _overlooked_bundle() -> str:
    """Return the host's list of authorities, unless OpenSSL reads it anyway or the user has named another.

    A Python from conda, pyenv or uv may have its own OpenSSL, which knows only the list that it came with.
    """
    import ssl

    bundle = next(filter(os.path.isfile, host_certificates.BUNDLES), "")
    if not bundle or not host_certificates.VARIABLES.isdisjoint(os.environ):
        return ""
    loaded = ssl.get_default_verify_paths().cafile
    return "" if loaded and os.path.samefile(bundle, loaded) else bundle  # noqa: PTH121 - pathlib is slow to import


def library_command(module: str) -> list[str]:
    """Return the command that runs `module` as `python -m` does, but with the host's authorities."""
    return [sys.executable, "-m", "orca.host.host_trust", module]


def configure_libraries() -> None:
    """Give every TLS context of this process the host's authorities. Call it before anything imports `ssl`.

    Only a child process may do this, because truststore's contexts are not made for servers.
    """
    host_certificates.configure_openssl()

    import truststore

    truststore.inject_into_ssl()
    if bundle := authorities_file():
        os.environ.setdefault("REQUESTS_CA_BUNDLE", bundle)  # botocore reads it too


if __name__ == "__main__":
    configure_libraries()
    runpy.run_module(sys.argv.pop(1), run_name="__main__", alter_sys=True)
