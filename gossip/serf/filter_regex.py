"""Regular expressions for Serf filters, with the semantics of Go's `regexp`.

Expressions come from peers and RPC clients, so they must never reach a backtracking engine such as `re`. RE2 has Go's
syntax and matches in linear time. Unlike Go, this module limits the size of an expression and of its compiled program.
"""

import re
from collections.abc import Callable
from typing import Final

EXPRESSION_LENGTH_MAX: Final = 256
"""In characters. Bounds compile time, during which the event loop is blocked."""
MEMORY_BYTES_MAX: Final = 256 * 1024
"""RE2's budget for one compiled expression, including its DFA cache."""

_SURROGATE: Final = re.compile("[\ud800-\udfff]")
_ESCAPE: Final = re.compile(r"\\Q.*?(?:\\E|\Z)|\\.", re.DOTALL)

type Matcher = Callable[[str], bool]


class PatternError(ValueError):
    """The expression is invalid or too large."""


def compile_pattern(expression: str) -> Matcher:
    """Return a predicate that searches text for `expression`, unanchored like Go's `MatchString`.

    The codec decodes each byte of invalid UTF-8 to a surrogate. As in Go, such a byte counts as U+FFFD in the text and
    is an error in the expression. Raises PatternError.
    """
    if _SURROGATE.search(expression):
        raise PatternError("invalid UTF-8")
    if len(expression) > EXPRESSION_LENGTH_MAX:
        raise PatternError(f"expression has {len(expression)} characters; the limit is {EXPRESSION_LENGTH_MAX}")
    if r"\C" in _ESCAPE.findall(expression):  # RE2's "any byte", which Go rejects
        raise PatternError(r"invalid escape sequence: \C")

    import re2  # lazily: most nodes never see a filter

    options = re2.Options()
    options.max_mem = MEMORY_BYTES_MAX
    options.log_errors = False
    options.never_capture = True
    try:
        compiled = re2.compile(expression.encode(), options)
    except re2.error as error:
        raise PatternError(error.args[0].decode(errors="replace")) from error
    re2.purge()  # its cache would keep the last 128 expressions in memory
    return lambda text: compiled.search(_SURROGATE.sub("\ufffd", text).encode()) is not None
