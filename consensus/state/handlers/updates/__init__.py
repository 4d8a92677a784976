"""Handle the update of a project. Begin with `phases`."""
