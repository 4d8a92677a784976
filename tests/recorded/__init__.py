"""Bytes recorded from releases, which this one must still decode. `orca/docs/contributing.md` says how to record each.

`state/`, `pools/`, `journals/`, `redis/`, `wal/`, `tracked-files/`, `own-files/` and `events/` have what each release
stored. They stay for good.

`peers/RELEASE.json` has what a release said, with what each piece means. Record the present one, before it is released
and never after, with `python -m tests.recorded`. A piece that is recorded already is kept, so that what is added to a
release on its way has to understand what its earlier builds said; what was never released may be removed and recorded
again. Of the releases that can no longer run beside this one, only those pieces remain that are stored, or that a gate
sends, because a gate outlives its daemon.

`api/`, `exports/` and `examples/` have the API, the Python names and the examples in the help of the previous release.
"""
