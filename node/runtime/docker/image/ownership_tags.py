"""Holds: tags by which nodes mark the images that Orca put on an engine. No I/O.

All of the bookkeeping is in the tags, so nodes and clusters that share an engine see each other's holds, and a crash
loses nothing. An image that was on the engine before Orca needed it never gets a hold and is never removed.

The containerd store deletes an image when a build takes over its last name. A user's image that a revision is pinned to
therefore gets a keep tag there, which gives Orca no right to remove the image or its other names.
"""

import hashlib
import re
from collections.abc import Iterable
from typing import Final, NamedTuple

from node.runtime.image_identity import LocalImage
from orca.model.images.references import HOLD_REGISTRY

_HOLD: Final = re.compile(rf"{re.escape(HOLD_REGISTRY)}/(.+):([0-9a-f]{{64}})-([0-9a-f]{{12}})-(\d+)")
_KEEP_SUFFIX: Final = "-kept"


class Hold(NamedTuple):
    """`owner` keeps the tagged image as long as it needs the image with `fingerprint`.

    That is the tagged image itself, or the result of the build that it was a stage or base of. `name_hash` identifies
    a name that Orca gave the image. `ancestors` is how many of its parents are intermediate images of its build.
    """

    owner: str
    fingerprint: str
    name_hash: str
    ancestors: int

    @property
    def tag(self) -> str:
        """The hold as an image name."""
        return f"{HOLD_REGISTRY}/{self.owner}:{self.fingerprint}-{self.name_hash}-{self.ancestors}"


def name_hash(name: str) -> str:
    """Shorten an image name to fit into a tag."""
    return hashlib.sha256(name.encode()).hexdigest()[:12]


def keep_tag(owner: str, fingerprint: str) -> str:
    """Return the name by which `owner` keeps a user's image. Older releases do not take it for a hold."""
    return f"{HOLD_REGISTRY}/{owner}:{fingerprint}{_KEEP_SUFFIX}"


def keep_tags_in(tags: Iterable[str], owner: str) -> list[str]:
    """Pick the keep tags of `owner` out of an image's tags."""
    return [tag for tag in tags if tag.startswith(f"{HOLD_REGISTRY}/{owner}:") and tag.endswith(_KEEP_SUFFIX)]


def holds_in(tags: Iterable[str]) -> list[Hold]:
    """Pick the holds out of an image's tags."""
    found = (_HOLD.fullmatch(tag) for tag in tags)
    return [Hold(one[1], one[2], one[3], int(one[4])) for one in found if one is not None]


def is_own_name(image: LocalImage, name: str) -> bool:
    """Return whether Orca, rather than a user, gave `image` this name."""
    return any(hold.name_hash == name_hash(name) for hold in holds_in(image.tags))


def names_to_remove(image: LocalImage, hold: Hold) -> list[str]:
    """List the names to remove when `hold` is released. The engine deletes an image with its last name.

    The hold comes last, so that an interrupted removal is resumed.
    """
    others = [one for one in holds_in(image.tags) if one != hold]
    if any(one.name_hash == hold.name_hash for one in others):
        return [hold.tag]
    names = [tag for tag in image.tags if name_hash(tag) == hold.name_hash]
    is_last = set(image.tags) <= {*names, hold.tag}
    digests = [one for one in image.digests if is_last and not one.startswith(f"{HOLD_REGISTRY}/")]
    return [*names, *digests, hold.tag]
