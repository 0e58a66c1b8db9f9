apiVersion: v2
name: moon
description: Moon, a replicated store for Redis clients, with failover and without an operator
type: application
version: 0.7.0
appVersion: 0.7.0
kubeVersion: ">=1.30.0-0"
keywords: [redis, valkey, raft, database]
