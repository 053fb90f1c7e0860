"""SQL and projections on untidy records are right, or a warning or a refusal says that they are not."""
