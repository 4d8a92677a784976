"""The tables of the state that keep indexes, or that remember what has changed."""
