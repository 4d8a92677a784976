"""Images: their names, pins and builds, and the credentials of their registries."""
