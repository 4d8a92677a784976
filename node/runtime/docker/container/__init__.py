"""Create, start and stop containers, and find out how they ended."""
