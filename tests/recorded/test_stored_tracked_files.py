"""The marker and the manifests of a release still tell the files that it sent from those that the app wrote."""

from pathlib import Path

import pytest
import trio

from node.app_data.volumes.sent_files.changes import paths_to_inspect, plan_changes
from node.app_data.volumes.sent_files.directory import SentDirectory
from node.app_data.volumes.sent_files.marker import read_marker
from tests.recorded.tracked_files import ON_SERVER, PLACE, open_archives

ARCHIVES = sorted((Path(__file__).parent / "tracked-files").iterdir())


@pytest.mark.parametrize("archive", ARCHIVES, ids=lambda path: path.name)
async def test_interrupted_update_is_finished_and_keeps_what_the_app_wrote(archive, tmp_path):
    await trio.run_process(["tar", "--xattrs", "-xf", archive, "-C", tmp_path])
    site = tmp_path / "site"
    archives = open_archives(tmp_path / "data")

    marker = read_marker(site, PLACE)
    (applied,) = marker.applied
    ((begun,),) = marker.begun
    assert (marker.sequence, applied.place, begun.place) == (3, PLACE, PLACE)

    sent = [await archives.kept_manifest(PLACE, layer.blob) for layer in (applied, begun)]
    wanted = await archives.manifest(begun.blob)
    directory = SentDirectory(site)
    found = {path: directory.inspect(path) for path in paths_to_inspect(sent, wanted)}
    changes = plan_changes(sent, wanted, found)
    with archives.contents([begun.blob]) as open_content:
        directory.apply(changes, open_content, ())

    assert not changes.conflicts
    files = {str(path.relative_to(site)): path.read_text() for path in site.rglob("*") if path.is_file()}
    assert files == ON_SERVER | {"lib/db.php": "second"}
