"""Replace a file atomically, by writing a draft beside it and renaming that. All functions block."""

import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path


@contextmanager
def replacing(path: Path, draft: Path) -> Iterator[Path]:
    """Let the block create `draft`, then rename it to `path`. If either fails, delete the draft."""
    try:
        yield draft
        draft.replace(path)
    except BaseException:
        with suppress(OSError):
            draft.unlink()
        raise


def replace_file(
    path: Path,
    content: bytes,
    *,
    is_synced: bool,
    mode: int = 0o666,
    draft_name: str = "",
    prepare: Callable[[Path], None] | None = None,
) -> None:
    """Give `path` the new `content`, so that a reader sees all of it or none. Raises OSError.

    With `is_synced`, that also holds after a power cut; the change itself is durable only after `sync_directory`.
    The draft is created with `mode`, less the umask, and `prepare` may then set its owner or exact mode.
    A fixed `draft_name` lets the next write remove what a crash left behind, but allows only one writer at a time.
    """
    draft = path.with_name(draft_name or f".{path.name}.{os.urandom(6).hex()}")
    with replacing(path, draft):
        # A leftover draft would keep its old mode, and a link in its place would redirect the write.
        draft.unlink(missing_ok=True)
        with os.fdopen(os.open(draft, os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode), "wb") as file:
            file.write(content)
            file.flush()
            if prepare is not None:
                prepare(draft)
            if is_synced:
                os.fsync(file.fileno())


def sync_directory(path: Path) -> None:
    """Make the directory entries of `path` durable, as required after a rename (see fsync(2))."""
    descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
