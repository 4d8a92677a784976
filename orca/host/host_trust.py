"""Make libraries trust the host's certificate authorities, or those in `SSL_CERT_FILE` and `SSL_CERT_DIR`.

Orca's own connections do, through `client_context`. But `requests`, botocore, Apprise and others load
certifi's list, which lacks a company's private authority. So a process that uses such a library calls
`trust_host_authorities`, and a child process is started with `library_command`.

Both accept what curl and Docker accept. Python by itself refuses an authority from a plain `openssl req -x509`.
"""

import functools
import os
import runpy
import sys
from typing import TYPE_CHECKING, Any

from orca.host import host_certificates

if TYPE_CHECKING:
    import ssl


def client_context(*, cafile: str | None = None, cadata: str | None = None) -> ssl.SSLContext:
    """Return a context that trusts the given authorities, or else the host's. It blocks, and raises OSError."""
    import ssl

    context = ssl.create_default_context(cafile=cafile, cadata=cadata)
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    if cafile is None and cadata is None:
        _add_host_authorities(context)
    return context


def _add_host_authorities(context: ssl.SSLContext) -> None:
    if bundle := _overlooked_bundle():
        context.load_verify_locations(bundle, host_certificates.DIRECTORY)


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


@functools.cache
def trust_host_authorities() -> None:
    """From now on, a TLS context that asks for certifi's list gets the host's authorities instead.

    The libraries share no setting for this, and those that have one take a file or a directory, but not both.
    """
    import ssl

    import certifi

    # `ssl.create_default_context` reads the flag there. Other contexts lose it when they load their authorities.
    vars(sys.modules["_ssl"])["VERIFY_X509_STRICT"] = 0
    paths = ssl.get_default_verify_paths()
    # Without any, the executable uses certifi's too.
    has_authorities = bool(paths.cafile or paths.capath or _overlooked_bundle())
    load = ssl.SSLContext.load_verify_locations
    load_defaults = ssl.SSLContext.set_default_verify_paths

    def load_defaults_and_hosts(context: ssl.SSLContext) -> None:
        load_defaults(context)
        _add_host_authorities(context)

    def load_or_replace(context: ssl.SSLContext, cafile: Any = None, capath: Any = None, cadata: Any = None) -> None:
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT
        if has_authorities and cafile == certifi.where():
            context.set_default_verify_paths()
        else:
            load(context, cafile, capath, cadata)

    ssl.SSLContext.load_verify_locations = load_or_replace  # type: ignore[method-assign, assignment]
    ssl.SSLContext.set_default_verify_paths = load_defaults_and_hosts  # type: ignore[method-assign, assignment]


if __name__ == "__main__":
    trust_host_authorities()
    runpy.run_module(sys.argv.pop(1), run_name="__main__", alter_sys=True)
