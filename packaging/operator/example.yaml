apiVersion: moon.internal/v1alpha1
kind: MoonCluster
metadata:
  name: demo
spec:
  image: kvserver:0.7.0
  storage: {size: 5Gi}
  resources:
    requests: {cpu: 100m}
    limits: {memory: 1Gi}
