"""Tests that inject no fault and count no messages. They share a grid, with their own agents."""
