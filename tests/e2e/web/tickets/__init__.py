"""The page of examples/tickets in Chromium, with a webhook and failovers."""
