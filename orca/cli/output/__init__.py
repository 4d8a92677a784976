"""Write to the terminal: the console, text layout, and the tables that several commands print."""
