"""The Helm chart and the other files in deploy/, without a container engine or a cluster."""
