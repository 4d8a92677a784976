"""Pass a private key and its certificates to OpenSSL without writing them to disk."""

import os
import ssl
from collections.abc import Iterator
from contextlib import contextmanager

from node.core.host.system_calls import create_memory_file


def load_chain(context: ssl.SSLContext, chain: bytes) -> None:
    """Load `chain` (PEM: key, leaf, then issuers) into `context`. Raises ssl.SSLError or ValueError."""
    with chain_file(chain) as path:
        context.load_cert_chain(path)


@contextmanager
def chain_file(content: bytes) -> Iterator[str]:
    """Yield the path of a temporary file with `content`, held in memory."""
    descriptor = create_memory_file("orca-chain")
    try:
        os.write(descriptor, content)
        yield f"/proc/self/fd/{descriptor}"
    finally:
        os.close(descriptor)
