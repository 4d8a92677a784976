"""Two servers and a witness, which `orca init` sets up, with the reference apps."""
