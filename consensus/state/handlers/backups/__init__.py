"""Handle scheduled backups and the backup repository."""
