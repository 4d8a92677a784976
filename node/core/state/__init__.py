"""A node's view of the desired and the observed state, and its way to change the former."""
