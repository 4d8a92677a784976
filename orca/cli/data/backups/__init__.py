"""`orca backup`."""
