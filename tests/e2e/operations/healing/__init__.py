"""A cluster heals while a fault lasts, and one fault does not spread."""
