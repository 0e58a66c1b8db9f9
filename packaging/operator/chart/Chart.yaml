apiVersion: v2
name: moon-operator
description: Runs Moon, a replicated store for Redis clients, and scales it with the load
type: application
version: 0.7.0
appVersion: 0.7.0
kubeVersion: ">=1.30.0-0"
