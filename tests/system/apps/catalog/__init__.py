"""One folder for each tested app."""
