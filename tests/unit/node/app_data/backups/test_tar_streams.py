"""Only a complete archive passes."""

import io
import tarfile

import pytest

from node.app_data.backups.tar_streams import copy_tars
from node.app_data.backups.tar_summary import Database, TarSummary
from orca.errors import NotAvailableError


def archive(*names):
    headers = []
    for name in names:
        entry = tarfile.TarInfo(name)
        entry.type, entry.size = (tarfile.DIRTYPE, 0) if name.endswith("/") else (tarfile.REGTYPE, 2048)
        headers.append(entry.tobuf() + bytes(entry.size))
    return b"".join(headers) + bytes(1024)


def test_archive_that_ends_anywhere_early_is_rejected():
    whole = archive("volume/", "volume/zeros", "volume/" + "long" * 40)
    for size in range(0, len(whole), 256):
        with pytest.raises(NotAvailableError):
            copy_tars([("", iter([whole[:size]]))], len, TarSummary())


def test_database_is_placed_below_the_other_files_of_its_volume():
    joined, summary, long = io.BytesIO(), TarSummary(), "ü" * 120
    sources = [
        ("volume", archive("./", f"./{long}", "./18/")),
        ("volume/18", archive("global/", "./global/", "global/pg_control")),
    ]
    copy_tars([(prefix, iter([one])) for prefix, one in sources], joined.write, summary)
    with tarfile.open(fileobj=io.BytesIO(joined.getvalue())) as tar:
        assert tar.getnames() == [
            "volume",
            f"volume/{long}",
            "volume/18",
            "volume/18/global",
            "volume/18/global/pg_control",
        ]
    assert summary == TarSummary(files=2, databases={"volume/18": Database.POSTGRES})
