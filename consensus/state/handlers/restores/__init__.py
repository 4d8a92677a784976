"""Handle the restore of a whole project. Begin with `phases`."""
