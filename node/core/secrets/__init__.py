"""Keep credentials out of what a node shows."""
