"""The memory that a model needs, for choosing one and for limiting its process."""

import os
from typing import Final

WORKING_BYTES: Final = 512 << 20
"""Needed in addition to the weights: the context, llama.cpp's buffers and Python."""
HOST_SHARE_MAX: Final = 0.5
"""A model may take this share of the host's memory; the rest belongs to workloads."""


def needed_bytes(file_bytes: int) -> int:
    """Return the memory that a model file of this size needs."""
    return file_bytes + file_bytes // 16 + WORKING_BYTES


def allowed_bytes(configured: int | None, host_bytes: int) -> int:
    """Return the memory limit of the model process: `[ai] memory_bytes_max`, or else a share of the host."""
    return int(host_bytes * HOST_SHARE_MAX) if configured is None else configured


def host_memory_bytes() -> int:
    """Return this host's physical memory."""
    return os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES")
