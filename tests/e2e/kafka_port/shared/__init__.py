"""Tests that inject no fault and measure no memory. They share a grid, with their own topics and groups."""
