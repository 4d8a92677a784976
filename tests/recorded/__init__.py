"""Bytes recorded from earlier releases, which this one must still decode: see `test_release_compatibility`.

`peers/RELEASE.json` has what that release said, with what each piece means. Record the present one, before it
is released and never after, with `python -m tests.recorded`; recordings of releases are kept for as long as nodes of
theirs may meet nodes of this one. A piece that is recorded already is kept, so that what is added to a release on its
way has to understand what its earlier builds said; what was never released may be removed and recorded again.

`api/` and `exports/` are written by `interfaces.py`, and `clients/` by `client_types.py`. `command_lines.txt` has
command lines that were accepted when each command still had the options of all its subcommands. `examples/` has
those of each release's help, and is written by `command_examples.py`.

`state/`, `pools/`, `journals/`, `redis/` and `wal/` have what a release stored. `orca/docs/contributing.md` says how to
record each.
"""
