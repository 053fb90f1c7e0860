"""The commands and programs of the manual, as a reader would run them."""
