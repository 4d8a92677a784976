"""Work with this host's files, child processes and certificate authorities."""
