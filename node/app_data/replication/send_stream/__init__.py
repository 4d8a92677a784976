"""Turn the output of `btrfs send` into an equal snapshot on a standby.

The kernel describes a snapshot as a series of commands (`commands`). Applied by `btrfs receive`, they do not always
give an equal snapshot:

- A change of a file's owner clears its setuid and setgid bits, and no later command sets them again.
- Where a file has gained a hole, the commands write zeros, so a sparse file arrives at its full size.
- No command has a file's flags, such as that of `chattr +C`.
- Before version 6.10.1, the program cannot clone from a snapshot that was taken on its own host. A former owner has
  such snapshots.

So the owner adds commands for holes and flags (`reader`, `extension`, `file_flags`), and a standby applies the stream
with a process of its own (`writer`, `writer_process`, `file_changes`). The result is a received subvolume like that of
`btrfs receive`.

That process stays between snapshots (`resident_process`).
"""
