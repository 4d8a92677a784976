"""Start Redis and Valkey with an append-only file, so that a snapshot has every write that they acknowledge."""
