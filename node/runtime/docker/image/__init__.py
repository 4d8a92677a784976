"""Pull, build, transfer and release images."""
