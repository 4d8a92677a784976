"""A refusal names the limit that was passed."""

from itertools import repeat
from types import SimpleNamespace

import pytest

from orca.commands.local_files import within_limit
from orca.errors import PayloadTooLargeError


@pytest.mark.parametrize(("size", "words"), [(10, r"more than \d+ files"), (100 * 2**20, "more than the 250 MiB")])
def test_refusal_blames_the_number_of_small_files_and_the_size_of_large_ones(size, words):
    with pytest.raises(PayloadTooLargeError, match=words):
        within_limit(repeat(SimpleNamespace(size=size)))
