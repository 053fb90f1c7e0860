"""Checks that the programs and the data of every release still work. See docs/compatibility.md."""
