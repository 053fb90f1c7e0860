"""Subscriptions, indexes and SQL with the agents of examples/retail, and exports of topics."""
