"""The parts of check_workers.py. The folder `programs` has the agents that they run."""
