"""Services as the API shows them, and their condition."""
