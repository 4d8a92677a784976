"""Projects as a whole: their views, and the plans of their rollbacks."""
