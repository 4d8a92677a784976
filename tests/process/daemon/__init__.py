"""One real daemon, driven through its command line and API."""
