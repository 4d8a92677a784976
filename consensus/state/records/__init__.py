"""The frozen records that make up the state, by subject.

Records are immutable, and by convention so are the mappings in them. `apply` only replaces records, so a shallow copy
of the tables is a consistent view of the whole state.
"""
