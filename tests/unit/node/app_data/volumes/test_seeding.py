"""A seed never replaces what a server has."""

import tarfile

from node.app_data.volumes import seeding


def test_file_that_appears_during_the_extraction_is_kept(tmp_path, monkeypatch):
    root = tmp_path / "orca-projects"
    path = root / "shop/app.db"
    (tmp_path / "app.db").write_text("from the laptop")
    with tarfile.open(tmp_path / "seed.tar", "w") as tar:
        tar.add(tmp_path / "app.db", "files")

    monkeypatch.setattr(seeding, "sync_file_system", lambda _scratch: path.write_text("saved by the app"))

    assert not seeding.unpack(tmp_path / "seed.tar", root, path)
    assert path.read_text() == "saved by the app"
    assert [entry.name for entry in root.iterdir()] == ["shop"]
