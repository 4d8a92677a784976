"""Handle the locations of volumes, their file standbys and their removal. `handlers.volume_moves` moves them."""
