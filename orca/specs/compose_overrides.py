"""Recognize a Compose file that overrides another, before either is loaded. Blocks; call from a thread."""

from pathlib import Path
from typing import Final

from orca.errors import InvalidRequestError
from orca.specs.error_collector import Findings
from orca.specs.local_files import read_bounded
from orca.specs.parse_tree import Node, as_table, text_at
from orca.specs.text_decoding import SPEC_BYTES_MAX
from orca.specs.yaml_parser import parse_documents
from orca.text import decode_text

_SOURCES: Final = frozenset({"image", "build", "extends"})


def is_override_of(path: Path, base: Path) -> bool:
    """Return whether the Compose file `path`, named after `base`, changes that project instead of being its own."""
    first, second = peek_document(base), peek_document(path)
    if first is None or second is None or text_at(second, "name") not in {"", text_at(first, "name")}:
        return False
    known, services = (as_table(as_table(one).get("services", one)) for one in (first, second))
    if ".override." in path.name or not all(as_table(one).keys() & _SOURCES for one in services.values()):
        return "include" not in as_table(second) or "services" in as_table(second)
    return path.resolve().parent == base.resolve().parent and not known.keys().isdisjoint(services)


def peek_document(file: Path) -> Node | None:
    """Return the first document of a readable Compose file, without interpolation."""
    try:
        text = decode_text(read_bounded(file, SPEC_BYTES_MAX, ""), str(file)) if _is_compose(file) else ""
        return next(iter(parse_documents(text, Findings("")) or ()), None)
    except OSError, ValueError, InvalidRequestError:
        return None


def _is_compose(file: Path) -> bool:
    return file.suffix.lower() in {".yaml", ".yml"} and file.is_file()
