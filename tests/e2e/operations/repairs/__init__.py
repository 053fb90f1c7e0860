"""The procedures of docs/operate/disasters.md, on grids of processes."""
