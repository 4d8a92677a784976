"""Describe how the live data has changed, without taking a snapshot.

Most of a snapshot's time and disk wear comes from sharing the tree with the live data, and from deleting it again. A
plain commit has neither, and also includes unsynced, mapped and direct writes. So `patcher` makes a *patch* like this:

1. It commits the live data, and notes the transaction.
2. It asks btrfs for the inodes that have changed since the last patch (`changes`), and compares their `items` with the
   snapshot and the patches so far (`known_tree`).
3. It turns the differences into commands of a send stream (`names`, `contents`, `metadata`).
4. It checks exactly that nothing has changed since step 1. So the patch is of one instant.

In any doubt it raises `NeedsSnapshotError`, and the owner takes a snapshot instead. So it does for a large change, and
for rare ones: a renamed directory, a new hard link, a new device, pipe or socket, and any change that involves `chattr`
flags or a file without copy on write.

A standby keeps patches in its journal, and applies all that follow a snapshot as one `stream`. It needs them only for a
takeover, so a wrong patch would stay unnoticed until then. Therefore it regularly applies them just to compare the
result with a snapshot of the same instant (`comparison`).
"""
