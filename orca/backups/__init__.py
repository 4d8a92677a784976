"""File format of cluster backups (`archive`) and volume backups (`volumes`), and the address of a repository.

**The file** is a gzipped tar, encrypted with age (https://age-encryption.org/v1) to one recipient, so `age -d -i
KEYFILE FILE | tar tz` can read it without Orca. A cluster backup contains, in order:

- `about.json`: `BackupContents`, the format version and a readable summary;
- `keys.json`: the data keys that decrypt the secrets and CA keys in the state;
- `state`: a snapshot of the replicated state (`consensus.state.snapshot`), with secrets still encrypted;
- `contents/sha256-…`: the services' modules and files.

age authenticates every 64 KiB chunk with ChaCha20-Poly1305 and marks the last one, which detects corruption, truncation
and appended data. It does not authenticate the author: anyone who can write to the backup location can substitute a
backup, so protect that location like a node's data directory.

**The recovery key** is an age identity, `AGE-SECRET-KEY-1…`. It is generated on the client, shown once and kept by the
operator. The cluster stores only the public key, which cannot decrypt.

`node.app_data.backups` creates and restores the backups.
"""
