apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: kvserver
  labels:
    app.kubernetes.io/name: kvserver
spec:
  # Each pod is a member of one Raft group. Read docs/operate/kubernetes.md before you change their number.
  replicas: 3
  serviceName: kvserver
  # A new cluster forms when all of its nodes run.
  podManagementPolicy: Parallel
  # The Service and the other nodes find a restarted node before the next one stops.
  minReadySeconds: 3
  selector:
    matchLabels:
      app.kubernetes.io/name: kvserver
  template:
    metadata:
      labels:
        app.kubernetes.io/name: kvserver
    spec:
      # Their variables would be read as keys of the conf file.
      enableServiceLinks: false
      # A node waits with its stop while the majority needs it, so Kubernetes must not kill it meanwhile. This is a year.
      terminationGracePeriodSeconds: 31536000
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: kvserver
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/name: kvserver
      containers:
        - name: kvserver
          image: kvserver
          args:
            - --id=$(NODE)
            - --file=/etc/kvserver/kv.conf
            # Pods 0 to 2 found the cluster. Further ones describe themselves, and wait for `kvctl member add`.
            - --join-from=3
            - --set=node$(NODE)ip=kvserver-$(NODE).kvserver.$(NAMESPACE).svc
            - --set=node$(NODE)port=21920
            - --set=node$(NODE)resp=21930
            - --set=node$(NODE)http=21940
            - "--set=node$(NODE)listen=::"
          env:
            - name: NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            # Cluster and Sentinel clients get these names, so they must resolve in all namespaces.
            - name: KVSERVER_NODE0IP
              value: kvserver-0.kvserver.$(NAMESPACE).svc
            - name: KVSERVER_NODE1IP
              value: kvserver-1.kvserver.$(NAMESPACE).svc
            - name: KVSERVER_NODE2IP
              value: kvserver-2.kvserver.$(NAMESPACE).svc
            - name: KVSERVER_STOP_GUARD
              value: kvserver-guard.$(NAMESPACE).svc
            # The second one is for kvctl in this container.
            - name: KVSERVER_CLUSTER_SECRET_FILE
              value: /cluster/secret
            - name: KVCTL_SECRET_FILE
              value: /cluster/secret
            # Kubernetes sets this label from version 1.28 on.
            - name: NODE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['apps.kubernetes.io/pod-index']
            # A file keeps every character of the secret. KVSERVER_PASSWORD is read like a line of a conf file.
            - name: KVSERVER_PASSWORD_FILE
              value: /secrets/password
          ports:
            - name: rpc
              containerPort: 21920
            - name: redis
              containerPort: 21930
            - name: http
              containerPort: 21940
            - name: redis-cluster
              containerPort: 31930
            - name: redis-sentinel
              containerPort: 22030
            - name: redis-replica
              containerPort: 22130
          readinessProbe:
            httpGet:
              path: /readyz
              port: http
            periodSeconds: 2
          livenessProbe:
            httpGet:
              path: /livez
              port: http
            periodSeconds: 10
            failureThreshold: 6
            terminationGracePeriodSeconds: 30
          startupProbe:
            httpGet:
              path: /livez
              port: http
            periodSeconds: 2
            # Reading a large log takes time.
            failureThreshold: 300
            terminationGracePeriodSeconds: 30
          resources:
            requests:
              cpu: 500m
              memory: 512Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: data
              mountPath: /data
            - name: cluster
              mountPath: /cluster
              readOnly: true
            - name: conf
              mountPath: /etc/kvserver
              readOnly: true
            - name: secrets
              mountPath: /secrets
              readOnly: true
      volumes:
        - name: secrets
          secret:
            secretName: kvserver
            defaultMode: 0440
            items:
              - key: password
                path: password
        - name: conf
          configMap:
            name: kvserver
        - name: cluster
          secret:
            secretName: kvserver-cluster
            defaultMode: 0440
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 10Gi
