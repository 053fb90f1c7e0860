"""Measures a cluster whose nodes are far apart."""
