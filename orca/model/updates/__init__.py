"""Updates: releases that are rehearsed on a preview, and undone with their data. See `node.services.updates`."""
