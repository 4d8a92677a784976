"""The commands about the data of applications: volumes, backups, restores and switchovers."""
