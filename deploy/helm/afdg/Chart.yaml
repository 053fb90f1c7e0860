apiVersion: v2
name: afdg
description: A distributed grid of agents, each with its own data
type: application
version: 0.2.0
appVersion: 0.2.0
# The first version with the label apps.kubernetes.io/pod-index.
kubeVersion: ">=1.28.0-0"
