"""Values that are either a secret reference or a file whose content is stored as a secret."""

from orca.model.secrets.references import SECRET_NAME, referenced_secrets
from orca.specs.error_collector import shown
from orca.specs.reader_types import Context
from orca.specs.typed_cursor import Item


def secret_or_file(entry: Item, own: str, allowed: str, context: Context) -> str | None:
    """Return the name of the referenced secret or, for a file, store its content as secret `own`."""
    text = entry.filled_text()
    if text is None:
        return None
    names = referenced_secrets(text)
    if not names:
        content = context.files.load(entry, text, is_inline=False)
        if content is None:
            return None
        name, number = own, 1
        while context.files.secrets.setdefault(name, content) != content:  # another route has another file
            entry.spend(steps=1)
            number += 1
            name = f"{own}-{number}"
        return name
    if text != f"${{secrets.{names[0]}}}" or not SECRET_NAME.fullmatch(names[0]):
        entry.refuse(f"{shown(text)} must be a single secret reference", allowed)
        return None
    return names[0]
