"""Retention of backup files."""

from node.app_data.backups.file_storage import FileStorage
from orca.model.backups.views import BackupSection


async def test_new_backup_survives_files_from_a_clock_that_was_ahead(tmp_path):
    async def chunks():
        yield b"backup"

    storage = FileStorage(BackupSection(every_hours=1, directory=str(tmp_path), keep=1))
    for year in (2099, 2026, 2027):
        await storage.store("orca", f"{year}0101T000000Z", chunks())
    assert sorted(path.name[5:9] for path in tmp_path.iterdir()) == ["2027", "2099"]
