"""Read the manual's pages, which MkDocs builds into one archive when Orca is packaged."""

import base64
import hashlib
import re
import zipfile
from pathlib import Path
from typing import Final

from orca.errors import NotAvailableError, NotFoundError

ARCHIVE: Final = Path(__file__).with_name("manual.zip")


def read_manual_file(name: str) -> bytes:
    """Return a file of the manual. Raises NotFoundError or NotAvailableError."""
    try:
        with zipfile.ZipFile(ARCHIVE) as archive:
            return archive.read(name)
    except KeyError as error:
        raise NotFoundError(f"the manual has no file {name[:200]!r}") from error
    except (OSError, zipfile.BadZipFile) as error:
        raise NotAvailableError(
            "this installation of Orca has no readable manual",
            hint="install Orca again, which builds the manual; its pages are also in the package's orca/docs",
        ) from error


def manual_policy(content: bytes) -> str:
    """Return the content security policy for a file of the manual.

    The manual shares its origin with the dashboard's session. Of inline scripts, only those in the file may run.
    """
    sources = ["'self'"]
    for script in re.findall(rb"<script>(.*?)</script>", content, re.DOTALL):
        digest = base64.b64encode(hashlib.sha256(script).digest()).decode()
        sources.append(f"'sha256-{digest}'")
    return (
        f"default-src 'self'; script-src {' '.join(sources)}; style-src 'self' 'unsafe-inline'; object-src 'none'; "
        "base-uri 'none'; form-action 'self'; frame-ancestors 'none'"
    )
