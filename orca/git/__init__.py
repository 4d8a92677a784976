"""Work with the installed git: checkouts, tracked files and the deploy of a commit."""
