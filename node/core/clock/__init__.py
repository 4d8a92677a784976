"""A node's clocks, and the timing of its regular checks."""
