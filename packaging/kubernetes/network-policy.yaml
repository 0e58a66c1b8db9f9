# Only nodes reach the peer port.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: kvserver
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: kvserver
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: kvserver
      ports:
        - port: rpc
    - ports:
        - port: redis
        - port: http
        - port: redis-cluster
        - port: redis-sentinel
        - port: redis-replica
