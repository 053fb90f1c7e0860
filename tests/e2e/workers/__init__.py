"""Agents in Python and TypeScript, under faults and during operations. Their code is in `programs`."""
