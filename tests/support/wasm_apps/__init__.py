"""Small apps that are built with componentize-py and jco against the standard WIT, for tests and benchmarks."""
