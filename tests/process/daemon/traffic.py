"""Background requests through a node's proxy."""

import threading
from collections.abc import Iterator
from contextlib import contextmanager

from tests.support.daemon import Node

SPARSE_S = 0.1
"""A pause for long waits in which no route changes. The default keeps a core busy."""


@contextmanager
def constant_requests(node: Node, path: str, pause_s: float = 0.005) -> Iterator[list[str]]:
    """Request `path` repeatedly. Yield the list of responses, in which failures are marked."""
    responses: list[str] = []
    is_over = threading.Event()

    def ask() -> None:
        while not is_over.wait(pause_s):
            try:
                reply = node.through_proxy(path, timeout_s=10)
                responses.append(
                    reply.text.strip() if reply.status == 200 else f"FAILED {reply.status} {reply.text[:300]}"
                )
            except OSError as error:
                responses.append(f"FAILED {error!r}")

    threads = [threading.Thread(target=ask) for _ in range(3)]
    for thread in threads:
        thread.start()
    try:
        yield responses
    finally:
        is_over.set()
        for thread in threads:
            thread.join(20)


def failures(responses: list[str]) -> list[str]:
    return [one for one in responses if one.startswith("FAILED")]
