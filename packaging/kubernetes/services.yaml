# Gives each node a name. Nodes find each other before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: kvserver
  labels:
    app.kubernetes.io/name: kvserver
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: kvserver
  ports:
    - name: rpc
      port: 21920
    - name: redis
      port: 21930
    - name: http
      port: 21940
    - name: redis-cluster
      port: 31930
    - name: redis-sentinel
      port: 22030
    - name: redis-replica
      port: 22130
---
# For Redis clients: any node that is ready.
apiVersion: v1
kind: Service
metadata:
  name: kvserver-redis
  labels:
    app.kubernetes.io/name: kvserver
spec:
  selector:
    app.kubernetes.io/name: kvserver
  ports:
    - name: redis
      port: 6379
      targetPort: redis
    - name: redis-cluster
      port: 16379
      targetPort: redis-cluster
    - name: redis-sentinel
      port: 26379
      targetPort: redis-sentinel
---
# While this name resolves, no node stops if the majority needs it. Delete it to let a waiting node stop anyway.
apiVersion: v1
kind: Service
metadata:
  name: kvserver-guard
  labels:
    app.kubernetes.io/name: kvserver
spec:
  ports:
    - name: unused
      port: 21920
