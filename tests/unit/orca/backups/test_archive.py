"""A backup archive round-trips exactly or is rejected."""

import hashlib
import io
import os
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from orca.backups.archive import Backup, read_backup, write_backup
from orca.backups.recovery_key import make_recovery_key, recipient_of
from orca.errors import ForbiddenError, InvalidRequestError, OrcaError
from orca.model.backups.views import BACKUP_FORMAT, BackupContents
from orca.model.ids import BlobDigest, ClusterId, LogIndex
from orca.model.units import WallMs
from tests.support.example_counts import examples

KEY, RECIPIENT = make_recovery_key()
DATA_KEY = b"0123456789abcdef0123456789abcdef"


def backup(contents: int = 0, number: int = BACKUP_FORMAT) -> Backup:
    about = BackupContents(
        format=number,
        release="9.9.9",
        schema=1,
        cluster=ClusterId("c-test"),
        cluster_name="shop",
        node="a",
        made_at_ms=WallMs(1),
        index=LogIndex(7),
        contents=contents,
    )
    return Backup(about=about, data_keys={1: DATA_KEY}, state=b"state of the cluster" * 50)


def written(made: Backup, *contents: tuple[BlobDigest, Path]) -> bytes:
    sink = io.BytesIO()
    write_backup(sink, RECIPIENT, made, contents)
    return sink.getvalue()


WHOLE = written(backup())


def read(file: bytes, key: str = KEY) -> Backup:
    with tempfile.NamedTemporaryFile() as kept:
        kept.write(file)
        kept.flush()
        return read_backup(Path(kept.name), key)


def refusal(file: bytes, key: str = KEY) -> OrcaError:
    with pytest.raises(OrcaError) as caught:
        read(file, key)
    return caught.value


def test_archive_round_trips_with_large_blobs_chunked(tmp_path: Path) -> None:
    path = tmp_path / "module"
    path.write_bytes(os.urandom(300_001))
    digest = BlobDigest(f"sha256:{hashlib.sha256(path.read_bytes()).hexdigest()}")
    file = tmp_path / "file"
    file.write_bytes(written(backup(contents=1), (digest, path)))
    taken: dict[BlobDigest, bytes] = {}

    def take(name: BlobDigest, pieces: Iterator[bytes]) -> None:
        taken[name] = b"".join(pieces)

    assert read_backup(file, KEY, take) == backup(contents=1)
    assert taken == {digest: path.read_bytes()}
    path.write_bytes(b"another")
    assert "does not match its digest" in refusal(written(backup(contents=1), (digest, path))).message


@settings(max_examples=examples(150), deadline=None)
@given(place=st.integers(0, len(WHOLE) - 1), change=st.integers(1, 255))
def test_file_with_any_corrupt_byte_is_rejected(place: int, change: int) -> None:
    damaged = bytearray(WHOLE)
    damaged[place] ^= change
    refusal(bytes(damaged))


@settings(max_examples=50, deadline=None)
@given(length=st.integers(0, len(WHOLE) - 1))
def test_truncated_file_is_rejected(length: int) -> None:
    refusal(WHOLE[:length])


def test_each_error_describes_the_problem() -> None:
    assert "truncated" in refusal(WHOLE[:-100]).message
    assert "not a backup" in refusal(b"[[service]]").message
    assert "truncated or corrupt near its end" in refusal(WHOLE + b"more").message
    newer = refusal(written(backup(number=BACKUP_FORMAT + 1)))
    assert "release 9.9.9" in newer.message
    assert "install that release" in newer.message
    other = refusal(WHOLE, make_recovery_key()[0])
    assert isinstance(other, ForbiddenError)
    assert "cannot decrypt" in other.message
    with pytest.raises(InvalidRequestError, match=r"cannot read .*: No such file"):
        read_backup(Path("/nowhere/file"), KEY)


def test_archive_contains_no_plaintext() -> None:
    assert DATA_KEY not in WHOLE
    for word in (b"shop", b"c-test", b"9.9.9", b"state"):
        assert word not in WHOLE


def test_sink_failure_propagates_unchanged() -> None:
    class Full:
        def write(self, piece: bytes) -> None:
            raise OSError(28, "No space left on device")

    with pytest.raises(OSError, match="No space left"):
        write_backup(Full(), RECIPIENT, backup(), ())


def test_recovery_key_is_read_only_from_an_age_key_file() -> None:
    assert recipient_of(f"# created: today\n# public key: {RECIPIENT}\n{KEY}\n") == RECIPIENT
    for wrong in ("", "hunter2", KEY[:-1], f"{KEY}\n{KEY}", KEY[:-1] + ("Q" if KEY[-1] != "Q" else "P")):
        with pytest.raises(InvalidRequestError) as caught:
            recipient_of(wrong)
        assert not wrong or wrong not in caught.value.message
