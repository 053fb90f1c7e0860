"""Programs that measure speed, and their tests. docs/results.md has their results."""
