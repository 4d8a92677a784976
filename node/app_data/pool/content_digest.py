"""Print a digest of a directory's names, owners, modes, attributes and contents. It runs as a process of its own.

The files are read from the disk and not from the cache, so btrfs verifies their checksums, as a scrub would.
"""

import errno
import hashlib
import os
import stat
import sys
from collections.abc import Iterator
from pathlib import Path

UNREADABLE = 3
"""The exit status if the disk returned an error."""


def _facts(root: Path) -> Iterator[object]:
    """Yield what the digest covers. Any change to this makes equal data differ between nodes of two releases."""
    pending = [root]
    while pending:
        path = pending.pop()
        status = path.lstat()
        yield str(path.relative_to(root)), status.st_mode, status.st_uid, status.st_gid, status.st_rdev
        for name in sorted(os.listxattr(path, follow_symlinks=False)):
            if name.startswith(("user.", "trusted.", "system.posix_acl", "security.capability")):
                yield name, os.getxattr(path, name, follow_symlinks=False)

        if stat.S_ISDIR(status.st_mode):
            pending += sorted(path.iterdir())
        elif stat.S_ISLNK(status.st_mode):
            yield str(path.readlink())
        elif stat.S_ISREG(status.st_mode):
            with path.open("rb", buffering=0) as file:
                os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
                yield hashlib.file_digest(file, "sha256").digest()
                os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def main(root: Path) -> int:
    """Print the digest, and return the exit status."""
    os.nice(19)
    digest = hashlib.sha256()
    try:
        for fact in _facts(root):
            digest.update(ascii(fact).encode())
    except OSError as error:
        sys.stderr.write(f"{error.strerror}\n")
        return UNREADABLE if error.errno in {errno.EIO, errno.EUCLEAN} else 1
    sys.stdout.write(digest.hexdigest())
    return 0


if __name__ == "__main__":
    sys.exit(main(Path(sys.argv[1])))
