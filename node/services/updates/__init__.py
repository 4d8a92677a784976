"""Updates: releases that are rehearsed on real data, and undone with that data if they fail."""
