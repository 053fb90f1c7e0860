apiVersion: v2
name: afdg
description: A distributed grid of agents, each with its own data
type: application
version: 0.1.3
appVersion: 0.1.3
# The first version with the label apps.kubernetes.io/pod-index.
kubeVersion: ">=1.28.0-0"
