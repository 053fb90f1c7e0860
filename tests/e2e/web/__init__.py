"""The HTTP port and streams, with stock clients and examples/tickets."""
