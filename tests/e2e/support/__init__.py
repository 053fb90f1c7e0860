"""What several topics need: the grid, tools, and wire formats. Imports no topic."""
