"""What the layers below `node.alerts` need of it."""
