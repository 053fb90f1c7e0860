"""What authors of agents install and use: the program, the SDKs, their packages and new projects."""
