"""The base class of all records."""

import msgspec


class Record(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, forbid_unknown_fields=True, gc=False):
    """A record in the state. Unknown fields are an error, never silently dropped.

    Records cannot form reference cycles, so `gc=False` spares the collector from tracking millions of them.
    """
