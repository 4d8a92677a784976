"""Make libraries trust the host's certificate authorities, or those in `SSL_CERT_FILE` and `SSL_CERT_DIR`.

Orca's own connections do, through `ssl.create_default_context`. But `requests`, botocore, Apprise and others load
certifi's list, which lacks a company's private authority. So a process that uses such a library calls
`trust_host_authorities`, and a child process is started with `library_command`.
"""

import functools
import runpy
import sys
from typing import Any


def library_command(module: str) -> list[str]:
    """Return the command that runs `module` as `python -m` does, but with the host's authorities."""
    return [sys.executable, "-m", "orca.host_trust", module]


@functools.cache
def trust_host_authorities() -> None:
    """From now on, a TLS context that asks for certifi's list gets the host's authorities instead.

    The libraries share no setting for this, and those that have one take a file or a directory, but not both.
    """
    import ssl

    import certifi

    paths = ssl.get_default_verify_paths()
    if not (paths.cafile or paths.capath):
        return  # a host that has no authorities, where the executable uses certifi's too
    load = ssl.SSLContext.load_verify_locations

    def load_or_replace(context: ssl.SSLContext, cafile: Any = None, capath: Any = None, cadata: Any = None) -> None:
        if cafile == certifi.where():
            context.set_default_verify_paths()
        else:
            load(context, cafile, capath, cadata)

    ssl.SSLContext.load_verify_locations = load_or_replace  # type: ignore[method-assign, assignment]


if __name__ == "__main__":
    trust_host_authorities()
    runpy.run_module(sys.argv.pop(1), run_name="__main__", alter_sys=True)
