"""Questions about services that several features ask."""
