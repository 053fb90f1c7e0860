"""The memory of an extension whose clients are slow."""
