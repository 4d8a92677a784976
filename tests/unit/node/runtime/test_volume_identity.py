"""Which volumes pass for the recorded one, on file systems and engines that offer more or less evidence."""

import pytest
from msgspec.structs import replace

from node.runtime.volume_identity import UNLABELLED, Fingerprint, has_returned, is_same_volume

EXT4 = Fingerprint(place="directory:host:12", inode=12, birth_ns=1000, generation=7)
BIRTH_ONLY = replace(EXT4, generation=0)
GENERATION_ONLY = replace(EXT4, birth_ns=0)
NEITHER = replace(BIRTH_ONLY, birth_ns=0)
FILE = replace(EXT4, place="file:host:12")
DOCKER = replace(EXT4, place="docker:engine", labels="orca")
UNREADABLE = Fingerprint(place="docker:engine", labels="orca")
OLD_BIND, OLD_DOCKER = Fingerprint(place=EXT4.place), Fingerprint(place=DOCKER.place)


def empty(one):
    return replace(one, is_empty=True)


SAME = {
    "nothing recorded": (Fingerprint(), Fingerprint()),
    "filled since": (empty(EXT4), EXT4),
    "emptied by its application": (EXT4, empty(EXT4)),
    "new machine ID": (EXT4, replace(EXT4, place="directory:other:12")),
    "new engine ID": (DOCKER, replace(DOCKER, place="docker:other")),
    "engine lost its labels": (DOCKER, replace(DOCKER, labels=UNLABELLED)),
    "renumbered at mount": (BIRTH_ONLY, replace(BIRTH_ONLY, place="directory:host:99", inode=99)),
    "no longer readable": (EXT4, BIRTH_ONLY),
    "hidden": (EXT4, Fingerprint(place="hidden:host")),
    "node lost root": (DOCKER, UNREADABLE),
    "node gained root": (UNREADABLE, DOCKER),
    "no marks, has files": (NEITHER, replace(NEITHER, inode=99)),
    "no marks, never had files": (empty(NEITHER), empty(NEITHER)),
    "file saved by a rename": (FILE, replace(FILE, birth_ns=2000, generation=8)),
    "old bind": (OLD_BIND, empty(EXT4)),
    "old Docker volume": (OLD_DOCKER, empty(DOCKER)),
    "old adopted volume": (OLD_DOCKER, replace(DOCKER, labels=UNLABELLED)),
}
OTHER = {
    "missing": (EXT4, Fingerprint()),
    "inode reused": (EXT4, empty(replace(EXT4, birth_ns=2000, generation=8))),
    "inode reused and filled": (EXT4, replace(EXT4, birth_ns=2000, generation=8)),
    "inode reused within a clock tick": (EXT4, replace(EXT4, generation=8)),
    "birth time only": (BIRTH_ONLY, replace(BIRTH_ONLY, birth_ns=2000)),
    "generation only": (GENERATION_ONLY, replace(GENERATION_ONLY, generation=8)),
    "no marks, inode reused": (NEITHER, empty(NEITHER)),
    "no marks, not mounted": (empty(NEITHER), empty(replace(EXT4, inode=99))),
    "file replaced by an empty one": (FILE, empty(replace(FILE, birth_ns=2000))),
    "file replaced by a directory": (FILE, replace(EXT4, birth_ns=2000)),
    "recreated with the same labels": (DOCKER, replace(DOCKER, birth_ns=2000, generation=8)),
    "unreadable, recreated by docker run": (UNREADABLE, replace(UNREADABLE, labels=UNLABELLED)),
    "unreadable, recreated by Compose": (UNREADABLE, empty(UNREADABLE)),
    "old bind, not mounted": (OLD_BIND, empty(replace(EXT4, place="directory:host:99"))),
    "old Docker volume, recreated": (OLD_DOCKER, empty(replace(DOCKER, labels=UNLABELLED))),
}


@pytest.mark.parametrize("case", [*SAME, *OTHER])
def test_volume_passes_only_if_it_can_be_the_recorded_one(case):
    recorded, found = {**SAME, **OTHER}[case]
    assert is_same_volume(str(recorded), str(found)) is (case in SAME)


@pytest.mark.parametrize(
    ("recorded", "found", "is_same_node", "expected"),
    [
        (EXT4, EXT4, True, True),
        (EXT4, empty(EXT4), False, False),
        (EXT4, replace(EXT4, generation=8), True, False),
        (EXT4, replace(EXT4, place="directory:other:12"), False, False),
        (NEITHER, NEITHER, True, True),
        (DOCKER, DOCKER, True, True),
        (DOCKER, empty(DOCKER), False, True),
        (DOCKER, replace(DOCKER, generation=8), False, False),
        (UNREADABLE, UNREADABLE, True, False),
        (OLD_DOCKER, DOCKER, True, False),
        (OLD_DOCKER, DOCKER, False, True),
        (OLD_DOCKER, empty(DOCKER), False, False),
        (Fingerprint(), DOCKER, False, True),
        (Fingerprint(), empty(DOCKER), False, False),
    ],
)
def test_lost_volume_returns_only_with_evidence(recorded, found, is_same_node, expected):
    assert has_returned(str(recorded), str(found), is_same_node=is_same_node, is_bind=not found.labels) is expected


def test_stored_form_begins_with_what_older_releases_stored_and_tolerates_newer_marks():
    assert str(OLD_DOCKER) == "docker:engine"
    assert str(empty(DOCKER)).startswith("docker:engine ")
    assert Fingerprint.parse(f"{empty(DOCKER)} future=1") == empty(DOCKER)
