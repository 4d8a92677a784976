"""Tell whether a tag has moved to an older version. No I/O.

An image's date says nothing about that: an old version is rebuilt for every security fix, and many builds have no date.
The answer only ever holds an image back, so a wrong label cannot choose what runs.
"""

import re
from typing import Final

from consensus.state.records.following import NewImage
from consensus.state.records.services import ServiceRecord
from orca.model.images.pins import pin_of

_VERSION: Final = re.compile(
    r"(?:[a-z-]+[-_./ ])?v?(?:\d+:)?"  # a word such as `release-`, and Debian's epoch
    r"(?P<release>\d+(?:\.\d+)+|(?:\d{1,6}|\d{8})(?![0-9a-z]))"  # this is not the start of a commit's hash
    r"(?P<suffix>.*)"
)
_STAGES: Final = ("dev|snapshot|nightly", "alpha|^a(?=[0-9]+$)", "beta|^b(?=[0-9]+$)", "rc|pre|preview")
_NUMBER: Final = re.compile(r"\d+")


def is_downgrade(record: ServiceRecord, image: NewImage) -> bool:
    """Return whether `image` is older than the one that the service runs: by their versions, or else by its history."""
    if is_older(image.pin.version, image.running_version):
        return True
    if is_older(image.running_version, image.pin.version):
        return False

    for revision in record.revisions:
        pin = pin_of(revision.spec)
        if pin.digest == pin_of(record.spec).digest:
            break
        if pin.digest == image.pin.digest or (pin.fingerprint and pin.fingerprint == image.pin.fingerprint):
            return True
    return False


def is_older(version: str, other: str) -> bool:
    """Return whether `version` comes before `other`. Names such as `main` or a commit's hash have no order."""
    first = _VERSION.fullmatch(version.lower())
    second = _VERSION.fullmatch(other.lower())
    if first is None or second is None:
        return False

    # `1.2` may stand for any 1.2.x, so only the numbers that both have are compared.
    for own, others in zip(_numbers(first["release"]), _numbers(second["release"]), strict=False):
        if own != others:
            return own < others
    if _stage(first["suffix"]) != _stage(second["suffix"]):
        return _stage(first["suffix"]) < _stage(second["suffix"])

    # Suffixes such as `-rc.2` or `-ls140` count builds, if only their numbers differ.
    is_same_form = _NUMBER.sub("0", first["suffix"]) == _NUMBER.sub("0", second["suffix"])
    return is_same_form and _numbers(first["suffix"]) < _numbers(second["suffix"])


def _numbers(text: str) -> list[int]:
    return [int(digits) for digits in _NUMBER.findall(text)]


def _stage(suffix: str) -> int:
    """Return the rank of a prerelease. A final release has the highest."""
    for rank, words in enumerate(_STAGES):
        if re.match(rf"[-_.~]?(?:{words})(?![a-z])", suffix):
            return rank
    return len(_STAGES)
