"""The number of generated cases in the expensive property tests."""

import os


def examples(full):
    """Return `full` if `ORCA_FUZZ_CASES` is set, as it is by `--nightly`, and otherwise a third of it."""
    return full if "ORCA_FUZZ_CASES" in os.environ else full // 3
