"""Decide whether a volume is still the one that was recorded. No I/O.

Names, paths and inode numbers are reused, and device numbers change at boot. A volume is therefore known by the birth
time and generation of its directory's inode, which nothing has to write and no new directory can inherit. Whoever puts
another directory in its place on purpose, as a move or a restore does, records the new fingerprint.

A file system may have neither, and a node without root cannot see Docker's directories. Then the evidence is weaker:
the labels of a Docker volume, which never change, and the rule that a volume that had files must not be empty.
"""

from typing import Final

import msgspec

UNLABELLED: Final = "none"
_MARKS: Final = ("inode", "birth_ns", "generation", "labels", "is_empty")


class Fingerprint(msgspec.Struct, frozen=True, kw_only=True):
    """A volume as its node saw it. Only that node, or the same host after it joins again, compares fingerprints.

    `place` names the engine, or the kind, host and inode of a path; it is empty if the volume is missing. Releases
    before schema 3 recorded nothing else. The other fields are the *marks*, each at its default if unknown.
    `labels` is a digest of a Docker volume's labels and options, or `UNLABELLED`.
    """

    place: str = ""
    inode: int = 0
    birth_ns: int = 0
    generation: int = 0
    labels: str = ""
    is_empty: bool = False

    @classmethod
    def parse(cls, text: str) -> Fingerprint:
        """Read the stored form. Marks that this release does not know are ignored."""
        place, *words = text.split(" ")
        marks = dict(word.partition("=")[::2] for word in words)

        def number(name: str) -> int:
            return int(marks[name]) if marks.get(name, "").removeprefix("-").isdecimal() else 0

        return cls(
            place=place,
            inode=number("inode"),
            birth_ns=number("birth_ns"),
            generation=number("generation"),
            labels=marks.get("labels", ""),
            is_empty="is_empty" in marks,
        )

    def __str__(self) -> str:
        """Return the stored form."""
        return " ".join((self.place, *(f"{name}={value}" for name in _MARKS if (value := getattr(self, name)))))

    @property
    def kind(self) -> str:
        """`docker`, or the value of a `PathKind`."""
        return self.place.partition(":")[0]

    @property
    def has_marks(self) -> bool:
        """Whether it says more than where the volume is."""
        return bool(self.inode or self.labels)

    @property
    def is_provisional(self) -> bool:
        """Whether a recreated volume could pass for it until it is recorded again, with files."""
        return self.is_empty and not (self.birth_ns or self.generation)


def is_same_volume(recorded: str, found: str, *, may_be_replaced: bool = False) -> bool:
    """Return whether `found` is the volume that was `recorded`. Anything is, if nothing was recorded.

    Any files will do if it `may_be_replaced`, and for a single file, which programs save by renaming a new one.
    """
    old, new = Fingerprint.parse(recorded), Fingerprint.parse(found)
    if not old.place or not new.place:
        return not old.place
    if new.kind == "hidden" or (not new.is_empty and (may_be_replaced or old.kind == new.kind == "file")):
        return True
    if proves_replacement(recorded, found):
        return False
    if _compare_inodes(old, new) or not new.is_empty:
        return True
    if old.has_marks:
        return old.is_empty and old.inode == new.inode
    return new.labels != UNLABELLED if new.labels else old.place == new.place


def proves_replacement(recorded: str, found: str) -> bool:
    """Return whether the marks show that `found` is another volume. Being empty is no proof of that."""
    old, new = Fingerprint.parse(recorded), Fingerprint.parse(found)
    verdict = _compare_inodes(old, new)
    return old.labels not in {"", new.labels} if verdict is None else not verdict


def has_returned(recorded: str, found: str, *, is_same_node: bool, is_bind: bool) -> bool:
    """Return whether `found` is the data of a lost volume. Unlike a start, this needs positive evidence."""
    old, new = Fingerprint.parse(recorded), Fingerprint.parse(found)
    is_proven = bool(_compare_inodes(old, new))
    # A mount point keeps its inode when its files are set aside.
    if not new.place or (new.is_empty and (is_bind or not is_proven)):
        return False
    if is_same_node and (is_proven or not is_bind):
        return is_proven
    return old.place in {"", new.place} and is_same_volume(recorded, found)


def _compare_inodes(old: Fingerprint, new: Fingerprint) -> bool | None:
    """Return whether both are the same inode, or None if their marks cannot tell."""
    verdicts = []
    if old.birth_ns and new.birth_ns:
        verdicts.append(old.birth_ns == new.birth_ns)
    if old.generation and new.generation:  # other file systems may renumber their inodes at each mount
        verdicts.append((old.inode, old.generation) == (new.inode, new.generation))
    return all(verdicts) if verdicts else None
