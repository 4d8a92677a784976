"""What a node needs of its host's kernel."""
