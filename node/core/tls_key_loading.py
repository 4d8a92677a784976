"""Pass a private key and its certificates to OpenSSL without writing them to disk."""

import os
import ssl
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager


def load_chain(context: ssl.SSLContext, chain: bytes) -> None:
    """Load `chain` (PEM: key, leaf, then issuers) into `context`. Raises ssl.SSLError or ValueError."""
    with chain_file(chain) as path:
        context.load_cert_chain(path)


@contextmanager
def chain_file(content: bytes) -> Iterator[str]:
    """Yield the path of a temporary file with `content`, held in memory where the system supports it."""
    if hasattr(os, "memfd_create"):
        fd = os.memfd_create("orca-chain", os.MFD_CLOEXEC)
        try:
            os.write(fd, content)
            yield f"/proc/self/fd/{fd}"
        finally:
            os.close(fd)
        return
    with tempfile.NamedTemporaryFile(prefix="orca-chain-") as file:  # created with mode 0600
        file.write(content)
        file.flush()
        yield file.name
