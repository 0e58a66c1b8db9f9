# Written by packaging/operator/generate.
apiVersion: v1
kind: Namespace
metadata:
  name: moon-system
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: moonclusters.moon.internal
spec:
  group: moon.internal
  names:
    kind: MoonCluster
    plural: moonclusters
    shortNames:
    - moon
    singular: mooncluster
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .status.conditions[?(@.type=="Ready")].status
      name: Ready
      type: string
    - jsonPath: .status.shardCount
      name: Shards
      type: integer
    - jsonPath: .status.readyPods
      name: Pods
      type: string
    - jsonPath: .status.leaders
      name: Leaders
      priority: 1
      type: string
    - jsonPath: .status.clusterNumber
      name: Number
      priority: 1
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    - jsonPath: .status.step
      name: Step
      type: string
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: A replicated, linearizable store for Redis clients
        properties:
          spec:
            description: What the cluster should be.
            properties:
              archive:
                description: The continuous archive, from which any moment can be restored.
                nullable: true
                properties:
                  retention:
                    description: How far back the archive can restore, such as 30min or 12h. The default is 7d.
                    nullable: true
                    pattern: ^[1-9][0-9]*(s|min|h|d)$
                    type: string
                  url:
                    description: s3://BUCKET/PREFIX, perhaps with ?region=REGION or ?endpoint=URL.
                    pattern: ^s3://[^/?@:]+(/[^?]*)?(\?[^@]*)?$
                    type: string
                required:
                - url
                type: object
              autoscaling:
                description: Scaling with the load.
                nullable: true
                properties:
                  readReplicas:
                    description: Read replicas of each shard, for reads.
                    nullable: true
                    properties:
                      max:
                        description: The most read replicas of each shard.
                        format: uint32
                        maximum: 32.0
                        minimum: 0.0
                        type: integer
                      min:
                        default: 0
                        description: The fewest read replicas of each shard.
                        format: uint32
                        maximum: 32.0
                        minimum: 0.0
                        type: integer
                      readsPerSecond:
                        description: The target for the reads of one node.
                        format: uint32
                        maximum: 100000000.0
                        minimum: 1.0
                        type: integer
                    required:
                    - max
                    - readsPerSecond
                    type: object
                    x-kubernetes-validations:
                    - message: min must not exceed max
                      rule: self.min <= self.max
                  scaleDownAfterSeconds:
                    default: 1800
                    description: >-
                      How long the load must fit into 70 % of a smaller cluster's targets before it
                      shrinks.
                    format: uint32
                    maximum: 604800.0
                    minimum: 1.0
                    type: integer
                  scaleUpAfterSeconds:
                    default: 180
                    description: How long the load must be above a target before the cluster grows.
                    format: uint32
                    maximum: 604800.0
                    minimum: 1.0
                    type: integer
                  shards:
                    description: Shards, for memory and writes.
                    nullable: true
                    properties:
                      max:
                        description: The most shards.
                        format: uint32
                        maximum: 64.0
                        minimum: 1.0
                        type: integer
                      memoryPercent:
                        default: 70
                        description: The target for the data of a shard, in percent of max_memory.
                        format: uint32
                        maximum: 95.0
                        minimum: 10.0
                        type: integer
                      min:
                        default: 1
                        description: The fewest shards.
                        format: uint32
                        maximum: 64.0
                        minimum: 1.0
                        type: integer
                      writesPerSecond:
                        description: The target for the writes of a shard. Without it, writes do not count.
                        format: uint32
                        maximum: 100000000.0
                        minimum: 1.0
                        nullable: true
                        type: integer
                    required:
                    - max
                    type: object
                    x-kubernetes-validations:
                    - message: min must not exceed max
                      rule: self.min <= self.max
                type: object
              backups:
                description: Scheduled backups, and backups on demand.
                nullable: true
                properties:
                  claim:
                    description: A PersistentVolumeClaim that all pods can mount.
                    minLength: 1
                    nullable: true
                    type: string
                  intervalSeconds:
                    default: 86400
                    description: Time between two backups.
                    format: uint32
                    maximum: 2678400.0
                    minimum: 1.0
                    type: integer
                  keep:
                    default: 7
                    description: Files to keep.
                    format: uint32
                    maximum: 10000.0
                    minimum: 1.0
                    type: integer
                  request:
                    description: >-
                      Each new value starts one backup, and becomes a part of its name. See
                      status.backup.
                    maxLength: 63
                    nullable: true
                    pattern: ^[A-Za-z0-9]([-_.A-Za-z0-9]*[A-Za-z0-9])?$
                    type: string
                  url:
                    description: s3://BUCKET/PREFIX, perhaps with ?region=REGION or ?endpoint=URL.
                    nullable: true
                    pattern: ^s3://[^/?@:]+(/[^?]*)?(\?[^@]*)?$
                    type: string
                type: object
                x-kubernetes-validations:
                - message: backups needs either url or claim
                  rule: has(self.claim) != has(self.url)
              drainSeconds:
                default: 300
                description: The longest time that a removed shard runs on for its clients.
                format: uint32
                maximum: 86400.0
                minimum: 60.0
                type: integer
              image:
                description: The image with kvserver and kvctl, version 0.6.0 or later.
                minLength: 1
                type: string
              imagePullSecrets:
                default: []
                description: Secrets for the registry of the image.
                items:
                  description: >-
                    LocalObjectReference contains enough information to let you locate the
                    referenced object inside the same namespace.
                  properties:
                    name:
                      description: "Name of the referent. This field is effectively required, but due to backwards compatibility is allowed to be empty. Instances of this type with an empty value here are almost certainly wrong. More info: https://kubernetes.io/docs/concepts/overview/working-with-objects/names/#names"
                      type: string
                  required:
                  - name
                  type: object
                type: array
              nodeSelector:
                additionalProperties:
                  type: string
                default: {}
                description: Labels that a Kubernetes node must have to run the pods.
                type: object
              passwordSecret:
                description: |-
                  A Secret whose key `password` Redis clients must give. By default NAME-credentials, which
                  the operator generates.
                minLength: 1
                nullable: true
                type: string
              paused:
                default: false
                description: The operator changes nothing, and only reports the state.
                type: boolean
              podTemplate:
                description: |-
                  A pod template that is merged over those of the nodes and the Jobs. The container of a node
                  is kvserver, and kvctl stands for those of Jobs. See `kubectl explain pod.spec`.
                nullable: true
                properties:
                  metadata:
                    properties:
                      annotations:
                        additionalProperties:
                          type: string
                        maxProperties: 64
                        type: object
                        x-kubernetes-validations:
                        - message: >-
                            the operator sets moon.internal/*, and name, instance and managed-by of
                            app.kubernetes.io
                          rule: >-
                            self.all(key, !key.startsWith('moon.internal/') && !(key in
                            ['app.kubernetes.io/name', 'app.kubernetes.io/instance', 'app.kubernetes.io/managed-by']))
                      labels:
                        additionalProperties:
                          type: string
                        maxProperties: 64
                        type: object
                        x-kubernetes-validations:
                        - message: >-
                            the operator sets moon.internal/*, and name, instance and managed-by of
                            app.kubernetes.io
                          rule: >-
                            self.all(key, !key.startsWith('moon.internal/') && !(key in
                            ['app.kubernetes.io/name', 'app.kubernetes.io/instance', 'app.kubernetes.io/managed-by']))
                    type: object
                  spec:
                    properties:
                      activeDeadlineSeconds:
                        format: int64
                        type: integer
                      affinity:
                        properties:
                          nodeAffinity:
                            properties:
                              preferredDuringSchedulingIgnoredDuringExecution:
                                items:
                                  properties:
                                    preference:
                                      properties:
                                        matchExpressions:
                                          items:
                                            properties:
                                              key:
                                                type: string
                                              operator:
                                                type: string
                                              values:
                                                items:
                                                  type: string
                                                type: array
                                            required:
                                            - key
                                            - operator
                                            type: object
                                          type: array
                                        matchFields:
                                          items:
                                            properties:
                                              key:
                                                type: string
                                              operator:
                                                type: string
                                              values:
                                                items:
                                                  type: string
                                                type: array
                                            required:
                                            - key
                                            - operator
                                            type: object
                                          type: array
                                      type: object
                                    weight:
                                      format: int32
                                      type: integer
                                  required:
                                  - preference
                                  - weight
                                  type: object
                                type: array
                              requiredDuringSchedulingIgnoredDuringExecution:
                                properties:
                                  nodeSelectorTerms:
                                    items:
                                      properties:
                                        matchExpressions:
                                          items:
                                            properties:
                                              key:
                                                type: string
                                              operator:
                                                type: string
                                              values:
                                                items:
                                                  type: string
                                                type: array
                                            required:
                                            - key
                                            - operator
                                            type: object
                                          type: array
                                        matchFields:
                                          items:
                                            properties:
                                              key:
                                                type: string
                                              operator:
                                                type: string
                                              values:
                                                items:
                                                  type: string
                                                type: array
                                            required:
                                            - key
                                            - operator
                                            type: object
                                          type: array
                                      type: object
                                    type: array
                                required:
                                - nodeSelectorTerms
                                type: object
                            type: object
                          podAffinity:
                            properties:
                              preferredDuringSchedulingIgnoredDuringExecution:
                                items:
                                  properties:
                                    podAffinityTerm:
                                      properties:
                                        labelSelector:
                                          properties:
                                            matchExpressions:
                                              items:
                                                properties:
                                                  key:
                                                    type: string
                                                  operator:
                                                    type: string
                                                  values:
                                                    items:
                                                      type: string
                                                    type: array
                                                required:
                                                - key
                                                - operator
                                                type: object
                                              type: array
                                            matchLabels:
                                              additionalProperties:
                                                type: string
                                              type: object
                                          type: object
                                        matchLabelKeys:
                                          items:
                                            type: string
                                          type: array
                                        mismatchLabelKeys:
                                          items:
                                            type: string
                                          type: array
                                        namespaceSelector:
                                          properties:
                                            matchExpressions:
                                              items:
                                                properties:
                                                  key:
                                                    type: string
                                                  operator:
                                                    type: string
                                                  values:
                                                    items:
                                                      type: string
                                                    type: array
                                                required:
                                                - key
                                                - operator
                                                type: object
                                              type: array
                                            matchLabels:
                                              additionalProperties:
                                                type: string
                                              type: object
                                          type: object
                                        namespaces:
                                          items:
                                            type: string
                                          type: array
                                        topologyKey:
                                          type: string
                                      required:
                                      - topologyKey
                                      type: object
                                    weight:
                                      format: int32
                                      type: integer
                                  required:
                                  - podAffinityTerm
                                  - weight
                                  type: object
                                type: array
                              requiredDuringSchedulingIgnoredDuringExecution:
                                items:
                                  properties:
                                    labelSelector:
                                      properties:
                                        matchExpressions:
                                          items:
                                            properties:
                                              key:
                                                type: string
                                              operator:
                                                type: string
                                              values:
                                                items:
                                                  type: string
                                                type: array
                                            required:
                                            - key
                                            - operator
                                            type: object
                                          type: array
                                        matchLabels:
                                          additionalProperties:
                                            type: string
                                          type: object
                                      type: object
                                    matchLabelKeys:
                                      items:
                                        type: string
                                      type: array
                                    mismatchLabelKeys:
                                      items:
                                        type: string
                                      type: array
                                    namespaceSelector:
                                      properties:
                                        matchExpressions:
                                          items:
                                            properties:
                                              key:
                                                type: string
                                              operator:
                                                type: string
                                              values:
                                                items:
                                                  type: string
                                                type: array
                                            required:
                                            - key
                                            - operator
                                            type: object
                                          type: array
                                        matchLabels:
                                          additionalProperties:
                                            type: string
                                          type: object
                                      type: object
                                    namespaces:
                                      items:
                                        type: string
                                      type: array
                                    topologyKey:
                                      type: string
                                  required:
                                  - topologyKey
                                  type: object
                                type: array
                            type: object
                          podAntiAffinity:
                            properties:
                              preferredDuringSchedulingIgnoredDuringExecution:
                                items:
                                  properties:
                                    podAffinityTerm:
                                      properties:
                                        labelSelector:
                                          properties:
                                            matchExpressions:
                                              items:
                                                properties:
                                                  key:
                                                    type: string
                                                  operator:
                                                    type: string
                                                  values:
                                                    items:
                                                      type: string
                                                    type: array
                                                required:
                                                - key
                                                - operator
                                                type: object
                                              type: array
                                            matchLabels:
                                              additionalProperties:
                                                type: string
                                              type: object
                                          type: object
                                        matchLabelKeys:
                                          items:
                                            type: string
                                          type: array
                                        mismatchLabelKeys:
                                          items:
                                            type: string
                                          type: array
                                        namespaceSelector:
                                          properties:
                                            matchExpressions:
                                              items:
                                                properties:
                                                  key:
                                                    type: string
                                                  operator:
                                                    type: string
                                                  values:
                                                    items:
                                                      type: string
                                                    type: array
                                                required:
                                                - key
                                                - operator
                                                type: object
                                              type: array
                                            matchLabels:
                                              additionalProperties:
                                                type: string
                                              type: object
                                          type: object
                                        namespaces:
                                          items:
                                            type: string
                                          type: array
                                        topologyKey:
                                          type: string
                                      required:
                                      - topologyKey
                                      type: object
                                    weight:
                                      format: int32
                                      type: integer
                                  required:
                                  - podAffinityTerm
                                  - weight
                                  type: object
                                type: array
                              requiredDuringSchedulingIgnoredDuringExecution:
                                items:
                                  properties:
                                    labelSelector:
                                      properties:
                                        matchExpressions:
                                          items:
                                            properties:
                                              key:
                                                type: string
                                              operator:
                                                type: string
                                              values:
                                                items:
                                                  type: string
                                                type: array
                                            required:
                                            - key
                                            - operator
                                            type: object
                                          type: array
                                        matchLabels:
                                          additionalProperties:
                                            type: string
                                          type: object
                                      type: object
                                    matchLabelKeys:
                                      items:
                                        type: string
                                      type: array
                                    mismatchLabelKeys:
                                      items:
                                        type: string
                                      type: array
                                    namespaceSelector:
                                      properties:
                                        matchExpressions:
                                          items:
                                            properties:
                                              key:
                                                type: string
                                              operator:
                                                type: string
                                              values:
                                                items:
                                                  type: string
                                                type: array
                                            required:
                                            - key
                                            - operator
                                            type: object
                                          type: array
                                        matchLabels:
                                          additionalProperties:
                                            type: string
                                          type: object
                                      type: object
                                    namespaces:
                                      items:
                                        type: string
                                      type: array
                                    topologyKey:
                                      type: string
                                  required:
                                  - topologyKey
                                  type: object
                                type: array
                            type: object
                        type: object
                      automountServiceAccountToken:
                        type: boolean
                      containers:
                        items:
                          properties:
                            args:
                              items:
                                type: string
                              type: array
                            command:
                              items:
                                type: string
                              type: array
                            env:
                              items:
                                properties:
                                  name:
                                    type: string
                                  value:
                                    type: string
                                  valueFrom:
                                    properties:
                                      configMapKeyRef:
                                        properties:
                                          key:
                                            type: string
                                          name:
                                            type: string
                                          optional:
                                            type: boolean
                                        required:
                                        - key
                                        - name
                                        type: object
                                      fieldRef:
                                        properties:
                                          apiVersion:
                                            type: string
                                          fieldPath:
                                            type: string
                                        required:
                                        - fieldPath
                                        type: object
                                      resourceFieldRef:
                                        properties:
                                          containerName:
                                            type: string
                                          divisor:
                                            nullable: true
                                            x-kubernetes-int-or-string: true
                                          resource:
                                            type: string
                                        required:
                                        - resource
                                        type: object
                                      secretKeyRef:
                                        properties:
                                          key:
                                            type: string
                                          name:
                                            type: string
                                          optional:
                                            type: boolean
                                        required:
                                        - key
                                        - name
                                        type: object
                                    type: object
                                required:
                                - name
                                type: object
                              maxItems: 128
                              type: array
                            envFrom:
                              items:
                                properties:
                                  configMapRef:
                                    properties:
                                      name:
                                        type: string
                                      optional:
                                        type: boolean
                                    required:
                                    - name
                                    type: object
                                  prefix:
                                    type: string
                                  secretRef:
                                    properties:
                                      name:
                                        type: string
                                      optional:
                                        type: boolean
                                    required:
                                    - name
                                    type: object
                                type: object
                              type: array
                            image:
                              type: string
                            imagePullPolicy:
                              type: string
                            lifecycle:
                              properties:
                                postStart:
                                  properties:
                                    exec:
                                      properties:
                                        command:
                                          items:
                                            type: string
                                          type: array
                                      type: object
                                    httpGet:
                                      properties:
                                        host:
                                          type: string
                                        httpHeaders:
                                          items:
                                            properties:
                                              name:
                                                type: string
                                              value:
                                                type: string
                                            required:
                                            - name
                                            - value
                                            type: object
                                          type: array
                                        path:
                                          type: string
                                        port:
                                          x-kubernetes-int-or-string: true
                                        scheme:
                                          type: string
                                      required:
                                      - port
                                      type: object
                                    sleep:
                                      properties:
                                        seconds:
                                          format: int64
                                          type: integer
                                      required:
                                      - seconds
                                      type: object
                                    tcpSocket:
                                      properties:
                                        host:
                                          type: string
                                        port:
                                          x-kubernetes-int-or-string: true
                                      required:
                                      - port
                                      type: object
                                  type: object
                                preStop:
                                  properties:
                                    exec:
                                      properties:
                                        command:
                                          items:
                                            type: string
                                          type: array
                                      type: object
                                    httpGet:
                                      properties:
                                        host:
                                          type: string
                                        httpHeaders:
                                          items:
                                            properties:
                                              name:
                                                type: string
                                              value:
                                                type: string
                                            required:
                                            - name
                                            - value
                                            type: object
                                          type: array
                                        path:
                                          type: string
                                        port:
                                          x-kubernetes-int-or-string: true
                                        scheme:
                                          type: string
                                      required:
                                      - port
                                      type: object
                                    sleep:
                                      properties:
                                        seconds:
                                          format: int64
                                          type: integer
                                      required:
                                      - seconds
                                      type: object
                                    tcpSocket:
                                      properties:
                                        host:
                                          type: string
                                        port:
                                          x-kubernetes-int-or-string: true
                                      required:
                                      - port
                                      type: object
                                  type: object
                                stopSignal:
                                  type: string
                              type: object
                            livenessProbe:
                              properties:
                                exec:
                                  properties:
                                    command:
                                      items:
                                        type: string
                                      type: array
                                  type: object
                                failureThreshold:
                                  format: int32
                                  type: integer
                                grpc:
                                  properties:
                                    port:
                                      format: int32
                                      type: integer
                                    service:
                                      type: string
                                  required:
                                  - port
                                  type: object
                                httpGet:
                                  properties:
                                    host:
                                      type: string
                                    httpHeaders:
                                      items:
                                        properties:
                                          name:
                                            type: string
                                          value:
                                            type: string
                                        required:
                                        - name
                                        - value
                                        type: object
                                      type: array
                                    path:
                                      type: string
                                    port:
                                      x-kubernetes-int-or-string: true
                                    scheme:
                                      type: string
                                  required:
                                  - port
                                  type: object
                                initialDelaySeconds:
                                  format: int32
                                  type: integer
                                periodSeconds:
                                  format: int32
                                  type: integer
                                successThreshold:
                                  format: int32
                                  type: integer
                                tcpSocket:
                                  properties:
                                    host:
                                      type: string
                                    port:
                                      x-kubernetes-int-or-string: true
                                  required:
                                  - port
                                  type: object
                                terminationGracePeriodSeconds:
                                  format: int64
                                  type: integer
                                timeoutSeconds:
                                  format: int32
                                  type: integer
                              type: object
                            name:
                              type: string
                            ports:
                              items:
                                properties:
                                  containerPort:
                                    format: int32
                                    type: integer
                                  hostIP:
                                    type: string
                                  hostPort:
                                    format: int32
                                    type: integer
                                  name:
                                    type: string
                                  protocol:
                                    type: string
                                required:
                                - containerPort
                                type: object
                              maxItems: 128
                              type: array
                            readinessProbe:
                              properties:
                                exec:
                                  properties:
                                    command:
                                      items:
                                        type: string
                                      type: array
                                  type: object
                                failureThreshold:
                                  format: int32
                                  type: integer
                                grpc:
                                  properties:
                                    port:
                                      format: int32
                                      type: integer
                                    service:
                                      type: string
                                  required:
                                  - port
                                  type: object
                                httpGet:
                                  properties:
                                    host:
                                      type: string
                                    httpHeaders:
                                      items:
                                        properties:
                                          name:
                                            type: string
                                          value:
                                            type: string
                                        required:
                                        - name
                                        - value
                                        type: object
                                      type: array
                                    path:
                                      type: string
                                    port:
                                      x-kubernetes-int-or-string: true
                                    scheme:
                                      type: string
                                  required:
                                  - port
                                  type: object
                                initialDelaySeconds:
                                  format: int32
                                  type: integer
                                periodSeconds:
                                  format: int32
                                  type: integer
                                successThreshold:
                                  format: int32
                                  type: integer
                                tcpSocket:
                                  properties:
                                    host:
                                      type: string
                                    port:
                                      x-kubernetes-int-or-string: true
                                  required:
                                  - port
                                  type: object
                                terminationGracePeriodSeconds:
                                  format: int64
                                  type: integer
                                timeoutSeconds:
                                  format: int32
                                  type: integer
                              type: object
                            resizePolicy:
                              items:
                                properties:
                                  resourceName:
                                    type: string
                                  restartPolicy:
                                    type: string
                                required:
                                - resourceName
                                - restartPolicy
                                type: object
                              type: array
                            resources:
                              properties:
                                claims:
                                  items:
                                    properties:
                                      name:
                                        type: string
                                      request:
                                        type: string
                                    required:
                                    - name
                                    type: object
                                  type: array
                                limits:
                                  properties:
                                    cpu:
                                      minimum: 0.0
                                      pattern: ^\+?([0-9]+(\.[0-9]*)?|\.[0-9]+)([numkMGTPE]|[KMGTPE]i|[eE][-+]?[0-9]+)?$
                                      x-kubernetes-preserve-unknown-fields: true
                                    memory:
                                      minimum: 0.0
                                      pattern: ^\+?([0-9]+(\.[0-9]*)?|\.[0-9]+)([numkMGTPE]|[KMGTPE]i|[eE][-+]?[0-9]+)?$
                                      x-kubernetes-preserve-unknown-fields: true
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                requests:
                                  properties:
                                    cpu:
                                      minimum: 0.0
                                      pattern: ^\+?([0-9]+(\.[0-9]*)?|\.[0-9]+)([numkMGTPE]|[KMGTPE]i|[eE][-+]?[0-9]+)?$
                                      x-kubernetes-preserve-unknown-fields: true
                                    memory:
                                      minimum: 0.0
                                      pattern: ^\+?([0-9]+(\.[0-9]*)?|\.[0-9]+)([numkMGTPE]|[KMGTPE]i|[eE][-+]?[0-9]+)?$
                                      x-kubernetes-preserve-unknown-fields: true
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                              type: object
                            restartPolicy:
                              type: string
                            securityContext:
                              properties:
                                allowPrivilegeEscalation:
                                  type: boolean
                                appArmorProfile:
                                  properties:
                                    localhostProfile:
                                      type: string
                                    type:
                                      type: string
                                  required:
                                  - type
                                  type: object
                                capabilities:
                                  properties:
                                    add:
                                      items:
                                        type: string
                                      type: array
                                    drop:
                                      items:
                                        type: string
                                      type: array
                                  type: object
                                privileged:
                                  type: boolean
                                procMount:
                                  type: string
                                readOnlyRootFilesystem:
                                  type: boolean
                                runAsGroup:
                                  format: int64
                                  type: integer
                                runAsNonRoot:
                                  type: boolean
                                runAsUser:
                                  format: int64
                                  type: integer
                                seLinuxOptions:
                                  properties:
                                    level:
                                      type: string
                                    role:
                                      type: string
                                    type:
                                      type: string
                                    user:
                                      type: string
                                  type: object
                                seccompProfile:
                                  properties:
                                    localhostProfile:
                                      type: string
                                    type:
                                      type: string
                                  required:
                                  - type
                                  type: object
                                windowsOptions:
                                  properties:
                                    gmsaCredentialSpec:
                                      type: string
                                    gmsaCredentialSpecName:
                                      type: string
                                    hostProcess:
                                      type: boolean
                                    runAsUserName:
                                      type: string
                                  type: object
                              type: object
                            startupProbe:
                              properties:
                                exec:
                                  properties:
                                    command:
                                      items:
                                        type: string
                                      type: array
                                  type: object
                                failureThreshold:
                                  format: int32
                                  type: integer
                                grpc:
                                  properties:
                                    port:
                                      format: int32
                                      type: integer
                                    service:
                                      type: string
                                  required:
                                  - port
                                  type: object
                                httpGet:
                                  properties:
                                    host:
                                      type: string
                                    httpHeaders:
                                      items:
                                        properties:
                                          name:
                                            type: string
                                          value:
                                            type: string
                                        required:
                                        - name
                                        - value
                                        type: object
                                      type: array
                                    path:
                                      type: string
                                    port:
                                      x-kubernetes-int-or-string: true
                                    scheme:
                                      type: string
                                  required:
                                  - port
                                  type: object
                                initialDelaySeconds:
                                  format: int32
                                  type: integer
                                periodSeconds:
                                  format: int32
                                  type: integer
                                successThreshold:
                                  format: int32
                                  type: integer
                                tcpSocket:
                                  properties:
                                    host:
                                      type: string
                                    port:
                                      x-kubernetes-int-or-string: true
                                  required:
                                  - port
                                  type: object
                                terminationGracePeriodSeconds:
                                  format: int64
                                  type: integer
                                timeoutSeconds:
                                  format: int32
                                  type: integer
                              type: object
                            stdin:
                              type: boolean
                            stdinOnce:
                              type: boolean
                            terminationMessagePath:
                              type: string
                            terminationMessagePolicy:
                              type: string
                            tty:
                              type: boolean
                            volumeDevices:
                              items:
                                properties:
                                  devicePath:
                                    type: string
                                  name:
                                    type: string
                                required:
                                - devicePath
                                - name
                                type: object
                              type: array
                            volumeMounts:
                              items:
                                properties:
                                  mountPath:
                                    type: string
                                  mountPropagation:
                                    type: string
                                  name:
                                    type: string
                                  readOnly:
                                    type: boolean
                                  recursiveReadOnly:
                                    type: string
                                  subPath:
                                    type: string
                                  subPathExpr:
                                    type: string
                                required:
                                - mountPath
                                - name
                                type: object
                              maxItems: 128
                              type: array
                            workingDir:
                              type: string
                          required:
                          - name
                          type: object
                          x-kubernetes-validations:
                          - message: a sidecar needs an image; the operator's containers are kvserver and kvctl
                            rule: self.name in ['kvserver', 'kvctl'] || has(self.image)
                          - message: set the resources of kvserver in spec.resources
                            rule: self.name != 'kvserver' || !has(self.resources)
                          - message: set the image of kvserver and kvctl in spec.image
                            rule: "!(self.name in ['kvserver', 'kvctl']) || !has(self.image)"
                          - message: "the operator owns command and args: use spec.settings"
                            rule: "!(self.name in ['kvserver', 'kvctl']) || !has(self.command) && !has(self.args)"
                          - message: the operator owns lifecycle and restartPolicy
                            rule: "!(self.name in ['kvserver', 'kvctl']) || !has(self.lifecycle) && !has(self.restartPolicy)"
                          - message: "the operator owns the variables NODE, START and KVSERVER_*: use spec.settings"
                            rule: "!(self.name in ['kvserver', 'kvctl']) || !has(self.env) || self.env.all(it, !(it.name in ['NODE', 'START']) && !it.name.startsWith('KVSERVER_'))"
                          - message: the operator owns the mounts /data, /etc/kvserver, /secrets, /backups and /s3
                            rule: "!(self.name in ['kvserver', 'kvctl']) || !has(self.volumeMounts) || self.volumeMounts.all(it, !(it.mountPath in ['/data', '/etc/kvserver', '/secrets', '/backups', '/s3']))"
                          - message: >-
                              the operator owns the ports rpc, redis, http, cluster, redis-cluster,
                              redis-sentinel and redis-replica
                            rule: "!(self.name in ['kvserver', 'kvctl']) || !has(self.ports) || self.ports.all(it, !has(it.name) || !(it.name in ['rpc', 'redis', 'http', 'cluster', 'redis-cluster', 'redis-sentinel', 'redis-replica']))"
                          - message: "the operator owns the request of startupProbe: only its times can change"
                            rule: "!(self.name in ['kvserver', 'kvctl']) || !has(self.startupProbe) || !has(self.startupProbe.httpGet) && !has(self.startupProbe.exec) && !has(self.startupProbe.tcpSocket) && !has(self.startupProbe.grpc)"
                          - message: "the operator owns the request of livenessProbe: only its times can change"
                            rule: "!(self.name in ['kvserver', 'kvctl']) || !has(self.livenessProbe) || !has(self.livenessProbe.httpGet) && !has(self.livenessProbe.exec) && !has(self.livenessProbe.tcpSocket) && !has(self.livenessProbe.grpc)"
                          - message: "the operator owns the request of readinessProbe: only its times can change"
                            rule: "!(self.name in ['kvserver', 'kvctl']) || !has(self.readinessProbe) || !has(self.readinessProbe.httpGet) && !has(self.readinessProbe.exec) && !has(self.readinessProbe.tcpSocket) && !has(self.readinessProbe.grpc)"
                        maxItems: 16
                        type: array
                      dnsConfig:
                        properties:
                          nameservers:
                            items:
                              type: string
                            type: array
                          options:
                            items:
                              properties:
                                name:
                                  type: string
                                value:
                                  type: string
                              type: object
                            type: array
                          searches:
                            items:
                              type: string
                            type: array
                        type: object
                      dnsPolicy:
                        type: string
                      enableServiceLinks:
                        type: boolean
                      ephemeralContainers:
                        items:
                          type: object
                        type: array
                      hostAliases:
                        items:
                          properties:
                            hostnames:
                              items:
                                type: string
                              type: array
                            ip:
                              type: string
                          required:
                          - ip
                          type: object
                        type: array
                      hostIPC:
                        type: boolean
                      hostNetwork:
                        type: boolean
                      hostPID:
                        type: boolean
                      hostUsers:
                        type: boolean
                      hostname:
                        type: string
                      imagePullSecrets:
                        items:
                          properties:
                            name:
                              type: string
                          required:
                          - name
                          type: object
                        type: array
                      initContainers:
                        items:
                          properties:
                            args:
                              items:
                                type: string
                              type: array
                            command:
                              items:
                                type: string
                              type: array
                            env:
                              items:
                                properties:
                                  name:
                                    type: string
                                  value:
                                    type: string
                                  valueFrom:
                                    properties:
                                      configMapKeyRef:
                                        properties:
                                          key:
                                            type: string
                                          name:
                                            type: string
                                          optional:
                                            type: boolean
                                        required:
                                        - key
                                        - name
                                        type: object
                                      fieldRef:
                                        properties:
                                          apiVersion:
                                            type: string
                                          fieldPath:
                                            type: string
                                        required:
                                        - fieldPath
                                        type: object
                                      resourceFieldRef:
                                        properties:
                                          containerName:
                                            type: string
                                          divisor:
                                            nullable: true
                                            x-kubernetes-int-or-string: true
                                          resource:
                                            type: string
                                        required:
                                        - resource
                                        type: object
                                      secretKeyRef:
                                        properties:
                                          key:
                                            type: string
                                          name:
                                            type: string
                                          optional:
                                            type: boolean
                                        required:
                                        - key
                                        - name
                                        type: object
                                    type: object
                                required:
                                - name
                                type: object
                              type: array
                            envFrom:
                              items:
                                properties:
                                  configMapRef:
                                    properties:
                                      name:
                                        type: string
                                      optional:
                                        type: boolean
                                    required:
                                    - name
                                    type: object
                                  prefix:
                                    type: string
                                  secretRef:
                                    properties:
                                      name:
                                        type: string
                                      optional:
                                        type: boolean
                                    required:
                                    - name
                                    type: object
                                type: object
                              type: array
                            image:
                              type: string
                            imagePullPolicy:
                              type: string
                            lifecycle:
                              properties:
                                postStart:
                                  properties:
                                    exec:
                                      properties:
                                        command:
                                          items:
                                            type: string
                                          type: array
                                      type: object
                                    httpGet:
                                      properties:
                                        host:
                                          type: string
                                        httpHeaders:
                                          items:
                                            properties:
                                              name:
                                                type: string
                                              value:
                                                type: string
                                            required:
                                            - name
                                            - value
                                            type: object
                                          type: array
                                        path:
                                          type: string
                                        port:
                                          x-kubernetes-int-or-string: true
                                        scheme:
                                          type: string
                                      required:
                                      - port
                                      type: object
                                    sleep:
                                      properties:
                                        seconds:
                                          format: int64
                                          type: integer
                                      required:
                                      - seconds
                                      type: object
                                    tcpSocket:
                                      properties:
                                        host:
                                          type: string
                                        port:
                                          x-kubernetes-int-or-string: true
                                      required:
                                      - port
                                      type: object
                                  type: object
                                preStop:
                                  properties:
                                    exec:
                                      properties:
                                        command:
                                          items:
                                            type: string
                                          type: array
                                      type: object
                                    httpGet:
                                      properties:
                                        host:
                                          type: string
                                        httpHeaders:
                                          items:
                                            properties:
                                              name:
                                                type: string
                                              value:
                                                type: string
                                            required:
                                            - name
                                            - value
                                            type: object
                                          type: array
                                        path:
                                          type: string
                                        port:
                                          x-kubernetes-int-or-string: true
                                        scheme:
                                          type: string
                                      required:
                                      - port
                                      type: object
                                    sleep:
                                      properties:
                                        seconds:
                                          format: int64
                                          type: integer
                                      required:
                                      - seconds
                                      type: object
                                    tcpSocket:
                                      properties:
                                        host:
                                          type: string
                                        port:
                                          x-kubernetes-int-or-string: true
                                      required:
                                      - port
                                      type: object
                                  type: object
                                stopSignal:
                                  type: string
                              type: object
                            livenessProbe:
                              properties:
                                exec:
                                  properties:
                                    command:
                                      items:
                                        type: string
                                      type: array
                                  type: object
                                failureThreshold:
                                  format: int32
                                  type: integer
                                grpc:
                                  properties:
                                    port:
                                      format: int32
                                      type: integer
                                    service:
                                      type: string
                                  required:
                                  - port
                                  type: object
                                httpGet:
                                  properties:
                                    host:
                                      type: string
                                    httpHeaders:
                                      items:
                                        properties:
                                          name:
                                            type: string
                                          value:
                                            type: string
                                        required:
                                        - name
                                        - value
                                        type: object
                                      type: array
                                    path:
                                      type: string
                                    port:
                                      x-kubernetes-int-or-string: true
                                    scheme:
                                      type: string
                                  required:
                                  - port
                                  type: object
                                initialDelaySeconds:
                                  format: int32
                                  type: integer
                                periodSeconds:
                                  format: int32
                                  type: integer
                                successThreshold:
                                  format: int32
                                  type: integer
                                tcpSocket:
                                  properties:
                                    host:
                                      type: string
                                    port:
                                      x-kubernetes-int-or-string: true
                                  required:
                                  - port
                                  type: object
                                terminationGracePeriodSeconds:
                                  format: int64
                                  type: integer
                                timeoutSeconds:
                                  format: int32
                                  type: integer
                              type: object
                            name:
                              type: string
                            ports:
                              items:
                                properties:
                                  containerPort:
                                    format: int32
                                    type: integer
                                  hostIP:
                                    type: string
                                  hostPort:
                                    format: int32
                                    type: integer
                                  name:
                                    type: string
                                  protocol:
                                    type: string
                                required:
                                - containerPort
                                type: object
                              type: array
                            readinessProbe:
                              properties:
                                exec:
                                  properties:
                                    command:
                                      items:
                                        type: string
                                      type: array
                                  type: object
                                failureThreshold:
                                  format: int32
                                  type: integer
                                grpc:
                                  properties:
                                    port:
                                      format: int32
                                      type: integer
                                    service:
                                      type: string
                                  required:
                                  - port
                                  type: object
                                httpGet:
                                  properties:
                                    host:
                                      type: string
                                    httpHeaders:
                                      items:
                                        properties:
                                          name:
                                            type: string
                                          value:
                                            type: string
                                        required:
                                        - name
                                        - value
                                        type: object
                                      type: array
                                    path:
                                      type: string
                                    port:
                                      x-kubernetes-int-or-string: true
                                    scheme:
                                      type: string
                                  required:
                                  - port
                                  type: object
                                initialDelaySeconds:
                                  format: int32
                                  type: integer
                                periodSeconds:
                                  format: int32
                                  type: integer
                                successThreshold:
                                  format: int32
                                  type: integer
                                tcpSocket:
                                  properties:
                                    host:
                                      type: string
                                    port:
                                      x-kubernetes-int-or-string: true
                                  required:
                                  - port
                                  type: object
                                terminationGracePeriodSeconds:
                                  format: int64
                                  type: integer
                                timeoutSeconds:
                                  format: int32
                                  type: integer
                              type: object
                            resizePolicy:
                              items:
                                properties:
                                  resourceName:
                                    type: string
                                  restartPolicy:
                                    type: string
                                required:
                                - resourceName
                                - restartPolicy
                                type: object
                              type: array
                            resources:
                              properties:
                                claims:
                                  items:
                                    properties:
                                      name:
                                        type: string
                                      request:
                                        type: string
                                    required:
                                    - name
                                    type: object
                                  type: array
                                limits:
                                  properties:
                                    cpu:
                                      minimum: 0.0
                                      pattern: ^\+?([0-9]+(\.[0-9]*)?|\.[0-9]+)([numkMGTPE]|[KMGTPE]i|[eE][-+]?[0-9]+)?$
                                      x-kubernetes-preserve-unknown-fields: true
                                    memory:
                                      minimum: 0.0
                                      pattern: ^\+?([0-9]+(\.[0-9]*)?|\.[0-9]+)([numkMGTPE]|[KMGTPE]i|[eE][-+]?[0-9]+)?$
                                      x-kubernetes-preserve-unknown-fields: true
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                requests:
                                  properties:
                                    cpu:
                                      minimum: 0.0
                                      pattern: ^\+?([0-9]+(\.[0-9]*)?|\.[0-9]+)([numkMGTPE]|[KMGTPE]i|[eE][-+]?[0-9]+)?$
                                      x-kubernetes-preserve-unknown-fields: true
                                    memory:
                                      minimum: 0.0
                                      pattern: ^\+?([0-9]+(\.[0-9]*)?|\.[0-9]+)([numkMGTPE]|[KMGTPE]i|[eE][-+]?[0-9]+)?$
                                      x-kubernetes-preserve-unknown-fields: true
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                              type: object
                            restartPolicy:
                              type: string
                            securityContext:
                              properties:
                                allowPrivilegeEscalation:
                                  type: boolean
                                appArmorProfile:
                                  properties:
                                    localhostProfile:
                                      type: string
                                    type:
                                      type: string
                                  required:
                                  - type
                                  type: object
                                capabilities:
                                  properties:
                                    add:
                                      items:
                                        type: string
                                      type: array
                                    drop:
                                      items:
                                        type: string
                                      type: array
                                  type: object
                                privileged:
                                  type: boolean
                                procMount:
                                  type: string
                                readOnlyRootFilesystem:
                                  type: boolean
                                runAsGroup:
                                  format: int64
                                  type: integer
                                runAsNonRoot:
                                  type: boolean
                                runAsUser:
                                  format: int64
                                  type: integer
                                seLinuxOptions:
                                  properties:
                                    level:
                                      type: string
                                    role:
                                      type: string
                                    type:
                                      type: string
                                    user:
                                      type: string
                                  type: object
                                seccompProfile:
                                  properties:
                                    localhostProfile:
                                      type: string
                                    type:
                                      type: string
                                  required:
                                  - type
                                  type: object
                                windowsOptions:
                                  properties:
                                    gmsaCredentialSpec:
                                      type: string
                                    gmsaCredentialSpecName:
                                      type: string
                                    hostProcess:
                                      type: boolean
                                    runAsUserName:
                                      type: string
                                  type: object
                              type: object
                            startupProbe:
                              properties:
                                exec:
                                  properties:
                                    command:
                                      items:
                                        type: string
                                      type: array
                                  type: object
                                failureThreshold:
                                  format: int32
                                  type: integer
                                grpc:
                                  properties:
                                    port:
                                      format: int32
                                      type: integer
                                    service:
                                      type: string
                                  required:
                                  - port
                                  type: object
                                httpGet:
                                  properties:
                                    host:
                                      type: string
                                    httpHeaders:
                                      items:
                                        properties:
                                          name:
                                            type: string
                                          value:
                                            type: string
                                        required:
                                        - name
                                        - value
                                        type: object
                                      type: array
                                    path:
                                      type: string
                                    port:
                                      x-kubernetes-int-or-string: true
                                    scheme:
                                      type: string
                                  required:
                                  - port
                                  type: object
                                initialDelaySeconds:
                                  format: int32
                                  type: integer
                                periodSeconds:
                                  format: int32
                                  type: integer
                                successThreshold:
                                  format: int32
                                  type: integer
                                tcpSocket:
                                  properties:
                                    host:
                                      type: string
                                    port:
                                      x-kubernetes-int-or-string: true
                                  required:
                                  - port
                                  type: object
                                terminationGracePeriodSeconds:
                                  format: int64
                                  type: integer
                                timeoutSeconds:
                                  format: int32
                                  type: integer
                              type: object
                            stdin:
                              type: boolean
                            stdinOnce:
                              type: boolean
                            terminationMessagePath:
                              type: string
                            terminationMessagePolicy:
                              type: string
                            tty:
                              type: boolean
                            volumeDevices:
                              items:
                                properties:
                                  devicePath:
                                    type: string
                                  name:
                                    type: string
                                required:
                                - devicePath
                                - name
                                type: object
                              type: array
                            volumeMounts:
                              items:
                                properties:
                                  mountPath:
                                    type: string
                                  mountPropagation:
                                    type: string
                                  name:
                                    type: string
                                  readOnly:
                                    type: boolean
                                  recursiveReadOnly:
                                    type: string
                                  subPath:
                                    type: string
                                  subPathExpr:
                                    type: string
                                required:
                                - mountPath
                                - name
                                type: object
                              type: array
                            workingDir:
                              type: string
                          required:
                          - name
                          type: object
                          x-kubernetes-validations:
                          - message: kvserver and kvctl belong in containers
                            rule: "!(self.name in ['kvserver', 'kvctl'])"
                        maxItems: 16
                        type: array
                      nodeName:
                        type: string
                      nodeSelector:
                        additionalProperties:
                          type: string
                        type: object
                      os:
                        properties:
                          name:
                            type: string
                        required:
                        - name
                        type: object
                      overhead:
                        additionalProperties:
                          x-kubernetes-int-or-string: true
                        type: object
                      preemptionPolicy:
                        type: string
                      priority:
                        format: int32
                        type: integer
                      priorityClassName:
                        type: string
                      readinessGates:
                        items:
                          properties:
                            conditionType:
                              type: string
                          required:
                          - conditionType
                          type: object
                        type: array
                      resourceClaims:
                        items:
                          properties:
                            name:
                              type: string
                            resourceClaimName:
                              type: string
                            resourceClaimTemplateName:
                              type: string
                          required:
                          - name
                          type: object
                        type: array
                      resources:
                        properties:
                          claims:
                            items:
                              properties:
                                name:
                                  type: string
                                request:
                                  type: string
                              required:
                              - name
                              type: object
                            type: array
                          limits:
                            properties:
                              cpu:
                                minimum: 0.0
                                pattern: ^\+?([0-9]+(\.[0-9]*)?|\.[0-9]+)([numkMGTPE]|[KMGTPE]i|[eE][-+]?[0-9]+)?$
                                x-kubernetes-preserve-unknown-fields: true
                              memory:
                                minimum: 0.0
                                pattern: ^\+?([0-9]+(\.[0-9]*)?|\.[0-9]+)([numkMGTPE]|[KMGTPE]i|[eE][-+]?[0-9]+)?$
                                x-kubernetes-preserve-unknown-fields: true
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                          requests:
                            properties:
                              cpu:
                                minimum: 0.0
                                pattern: ^\+?([0-9]+(\.[0-9]*)?|\.[0-9]+)([numkMGTPE]|[KMGTPE]i|[eE][-+]?[0-9]+)?$
                                x-kubernetes-preserve-unknown-fields: true
                              memory:
                                minimum: 0.0
                                pattern: ^\+?([0-9]+(\.[0-9]*)?|\.[0-9]+)([numkMGTPE]|[KMGTPE]i|[eE][-+]?[0-9]+)?$
                                x-kubernetes-preserve-unknown-fields: true
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                        type: object
                      restartPolicy:
                        type: string
                      runtimeClassName:
                        type: string
                      schedulerName:
                        type: string
                      schedulingGates:
                        items:
                          properties:
                            name:
                              type: string
                          required:
                          - name
                          type: object
                        type: array
                      securityContext:
                        properties:
                          appArmorProfile:
                            properties:
                              localhostProfile:
                                type: string
                              type:
                                type: string
                            required:
                            - type
                            type: object
                          fsGroup:
                            format: int64
                            type: integer
                          fsGroupChangePolicy:
                            type: string
                          runAsGroup:
                            format: int64
                            type: integer
                          runAsNonRoot:
                            type: boolean
                          runAsUser:
                            format: int64
                            type: integer
                          seLinuxChangePolicy:
                            type: string
                          seLinuxOptions:
                            properties:
                              level:
                                type: string
                              role:
                                type: string
                              type:
                                type: string
                              user:
                                type: string
                            type: object
                          seccompProfile:
                            properties:
                              localhostProfile:
                                type: string
                              type:
                                type: string
                            required:
                            - type
                            type: object
                          supplementalGroups:
                            items:
                              format: int64
                              type: integer
                            type: array
                          supplementalGroupsPolicy:
                            type: string
                          sysctls:
                            items:
                              properties:
                                name:
                                  type: string
                                value:
                                  type: string
                              required:
                              - name
                              - value
                              type: object
                            type: array
                          windowsOptions:
                            properties:
                              gmsaCredentialSpec:
                                type: string
                              gmsaCredentialSpecName:
                                type: string
                              hostProcess:
                                type: boolean
                              runAsUserName:
                                type: string
                            type: object
                        type: object
                      serviceAccount:
                        type: string
                      serviceAccountName:
                        type: string
                      setHostnameAsFQDN:
                        type: boolean
                      shareProcessNamespace:
                        type: boolean
                      subdomain:
                        type: string
                      terminationGracePeriodSeconds:
                        format: int64
                        type: integer
                      tolerations:
                        items:
                          properties:
                            effect:
                              type: string
                            key:
                              type: string
                            operator:
                              type: string
                            tolerationSeconds:
                              format: int64
                              type: integer
                            value:
                              type: string
                          type: object
                        type: array
                      topologySpreadConstraints:
                        items:
                          properties:
                            labelSelector:
                              properties:
                                matchExpressions:
                                  items:
                                    properties:
                                      key:
                                        type: string
                                      operator:
                                        type: string
                                      values:
                                        items:
                                          type: string
                                        type: array
                                    required:
                                    - key
                                    - operator
                                    type: object
                                  type: array
                                matchLabels:
                                  additionalProperties:
                                    type: string
                                  type: object
                              type: object
                            matchLabelKeys:
                              items:
                                type: string
                              type: array
                            maxSkew:
                              format: int32
                              type: integer
                            minDomains:
                              format: int32
                              type: integer
                            nodeAffinityPolicy:
                              type: string
                            nodeTaintsPolicy:
                              type: string
                            topologyKey:
                              type: string
                            whenUnsatisfiable:
                              type: string
                          required:
                          - maxSkew
                          - topologyKey
                          - whenUnsatisfiable
                          type: object
                        type: array
                      volumes:
                        items:
                          properties:
                            awsElasticBlockStore:
                              properties:
                                fsType:
                                  type: string
                                partition:
                                  format: int32
                                  type: integer
                                readOnly:
                                  type: boolean
                                volumeID:
                                  type: string
                              required:
                              - volumeID
                              type: object
                            azureDisk:
                              properties:
                                cachingMode:
                                  type: string
                                diskName:
                                  type: string
                                diskURI:
                                  type: string
                                fsType:
                                  type: string
                                kind:
                                  type: string
                                readOnly:
                                  type: boolean
                              required:
                              - diskName
                              - diskURI
                              type: object
                            azureFile:
                              properties:
                                readOnly:
                                  type: boolean
                                secretName:
                                  type: string
                                shareName:
                                  type: string
                              required:
                              - secretName
                              - shareName
                              type: object
                            cephfs:
                              properties:
                                monitors:
                                  items:
                                    type: string
                                  type: array
                                path:
                                  type: string
                                readOnly:
                                  type: boolean
                                secretFile:
                                  type: string
                                secretRef:
                                  properties:
                                    name:
                                      type: string
                                  required:
                                  - name
                                  type: object
                                user:
                                  type: string
                              required:
                              - monitors
                              type: object
                            cinder:
                              properties:
                                fsType:
                                  type: string
                                readOnly:
                                  type: boolean
                                secretRef:
                                  properties:
                                    name:
                                      type: string
                                  required:
                                  - name
                                  type: object
                                volumeID:
                                  type: string
                              required:
                              - volumeID
                              type: object
                            configMap:
                              properties:
                                defaultMode:
                                  format: int32
                                  type: integer
                                items:
                                  items:
                                    properties:
                                      key:
                                        type: string
                                      mode:
                                        format: int32
                                        type: integer
                                      path:
                                        type: string
                                    required:
                                    - key
                                    - path
                                    type: object
                                  type: array
                                name:
                                  type: string
                                optional:
                                  type: boolean
                              required:
                              - name
                              type: object
                            csi:
                              properties:
                                driver:
                                  type: string
                                fsType:
                                  type: string
                                nodePublishSecretRef:
                                  properties:
                                    name:
                                      type: string
                                  required:
                                  - name
                                  type: object
                                readOnly:
                                  type: boolean
                                volumeAttributes:
                                  additionalProperties:
                                    type: string
                                  type: object
                              required:
                              - driver
                              type: object
                            downwardAPI:
                              properties:
                                defaultMode:
                                  format: int32
                                  type: integer
                                items:
                                  items:
                                    properties:
                                      fieldRef:
                                        properties:
                                          apiVersion:
                                            type: string
                                          fieldPath:
                                            type: string
                                        required:
                                        - fieldPath
                                        type: object
                                      mode:
                                        format: int32
                                        type: integer
                                      path:
                                        type: string
                                      resourceFieldRef:
                                        properties:
                                          containerName:
                                            type: string
                                          divisor:
                                            nullable: true
                                            x-kubernetes-int-or-string: true
                                          resource:
                                            type: string
                                        required:
                                        - resource
                                        type: object
                                    required:
                                    - path
                                    type: object
                                  type: array
                              type: object
                            emptyDir:
                              properties:
                                medium:
                                  type: string
                                sizeLimit:
                                  nullable: true
                                  x-kubernetes-int-or-string: true
                              type: object
                            ephemeral:
                              properties:
                                volumeClaimTemplate:
                                  properties:
                                    metadata:
                                      properties:
                                        annotations:
                                          additionalProperties:
                                            type: string
                                          type: object
                                        creationTimestamp:
                                          format: date-time
                                          type: string
                                        deletionGracePeriodSeconds:
                                          format: int64
                                          type: integer
                                        deletionTimestamp:
                                          format: date-time
                                          type: string
                                        finalizers:
                                          items:
                                            type: string
                                          type: array
                                        generateName:
                                          type: string
                                        generation:
                                          format: int64
                                          type: integer
                                        labels:
                                          additionalProperties:
                                            type: string
                                          type: object
                                        managedFields:
                                          items:
                                            properties:
                                              apiVersion:
                                                type: string
                                              fieldsType:
                                                type: string
                                              fieldsV1:
                                                type: object
                                              manager:
                                                type: string
                                              operation:
                                                type: string
                                              subresource:
                                                type: string
                                              time:
                                                format: date-time
                                                type: string
                                            type: object
                                          type: array
                                        name:
                                          type: string
                                        namespace:
                                          type: string
                                        ownerReferences:
                                          items:
                                            properties:
                                              apiVersion:
                                                type: string
                                              blockOwnerDeletion:
                                                type: boolean
                                              controller:
                                                type: boolean
                                              kind:
                                                type: string
                                              name:
                                                type: string
                                              uid:
                                                type: string
                                            required:
                                            - apiVersion
                                            - kind
                                            - name
                                            - uid
                                            type: object
                                          type: array
                                        resourceVersion:
                                          type: string
                                        selfLink:
                                          type: string
                                        uid:
                                          type: string
                                      type: object
                                    spec:
                                      properties:
                                        accessModes:
                                          items:
                                            type: string
                                          type: array
                                        dataSource:
                                          properties:
                                            apiGroup:
                                              type: string
                                            kind:
                                              type: string
                                            name:
                                              type: string
                                          required:
                                          - kind
                                          - name
                                          type: object
                                        dataSourceRef:
                                          properties:
                                            apiGroup:
                                              type: string
                                            kind:
                                              type: string
                                            name:
                                              type: string
                                            namespace:
                                              type: string
                                          required:
                                          - kind
                                          - name
                                          type: object
                                        resources:
                                          properties:
                                            limits:
                                              properties:
                                                cpu:
                                                  minimum: 0.0
                                                  pattern: ^\+?([0-9]+(\.[0-9]*)?|\.[0-9]+)([numkMGTPE]|[KMGTPE]i|[eE][-+]?[0-9]+)?$
                                                  x-kubernetes-preserve-unknown-fields: true
                                                memory:
                                                  minimum: 0.0
                                                  pattern: ^\+?([0-9]+(\.[0-9]*)?|\.[0-9]+)([numkMGTPE]|[KMGTPE]i|[eE][-+]?[0-9]+)?$
                                                  x-kubernetes-preserve-unknown-fields: true
                                              type: object
                                              x-kubernetes-preserve-unknown-fields: true
                                            requests:
                                              properties:
                                                cpu:
                                                  minimum: 0.0
                                                  pattern: ^\+?([0-9]+(\.[0-9]*)?|\.[0-9]+)([numkMGTPE]|[KMGTPE]i|[eE][-+]?[0-9]+)?$
                                                  x-kubernetes-preserve-unknown-fields: true
                                                memory:
                                                  minimum: 0.0
                                                  pattern: ^\+?([0-9]+(\.[0-9]*)?|\.[0-9]+)([numkMGTPE]|[KMGTPE]i|[eE][-+]?[0-9]+)?$
                                                  x-kubernetes-preserve-unknown-fields: true
                                              type: object
                                              x-kubernetes-preserve-unknown-fields: true
                                          type: object
                                        selector:
                                          properties:
                                            matchExpressions:
                                              items:
                                                properties:
                                                  key:
                                                    type: string
                                                  operator:
                                                    type: string
                                                  values:
                                                    items:
                                                      type: string
                                                    type: array
                                                required:
                                                - key
                                                - operator
                                                type: object
                                              type: array
                                            matchLabels:
                                              additionalProperties:
                                                type: string
                                              type: object
                                          type: object
                                        storageClassName:
                                          type: string
                                        volumeAttributesClassName:
                                          type: string
                                        volumeMode:
                                          type: string
                                        volumeName:
                                          type: string
                                      type: object
                                  required:
                                  - spec
                                  type: object
                              type: object
                            fc:
                              properties:
                                fsType:
                                  type: string
                                lun:
                                  format: int32
                                  type: integer
                                readOnly:
                                  type: boolean
                                targetWWNs:
                                  items:
                                    type: string
                                  type: array
                                wwids:
                                  items:
                                    type: string
                                  type: array
                              type: object
                            flexVolume:
                              properties:
                                driver:
                                  type: string
                                fsType:
                                  type: string
                                options:
                                  additionalProperties:
                                    type: string
                                  type: object
                                readOnly:
                                  type: boolean
                                secretRef:
                                  properties:
                                    name:
                                      type: string
                                  required:
                                  - name
                                  type: object
                              required:
                              - driver
                              type: object
                            flocker:
                              properties:
                                datasetName:
                                  type: string
                                datasetUUID:
                                  type: string
                              type: object
                            gcePersistentDisk:
                              properties:
                                fsType:
                                  type: string
                                partition:
                                  format: int32
                                  type: integer
                                pdName:
                                  type: string
                                readOnly:
                                  type: boolean
                              required:
                              - pdName
                              type: object
                            gitRepo:
                              properties:
                                directory:
                                  type: string
                                repository:
                                  type: string
                                revision:
                                  type: string
                              required:
                              - repository
                              type: object
                            glusterfs:
                              properties:
                                endpoints:
                                  type: string
                                path:
                                  type: string
                                readOnly:
                                  type: boolean
                              required:
                              - endpoints
                              - path
                              type: object
                            hostPath:
                              properties:
                                path:
                                  type: string
                                type:
                                  type: string
                              required:
                              - path
                              type: object
                            image:
                              properties:
                                pullPolicy:
                                  type: string
                                reference:
                                  type: string
                              type: object
                            iscsi:
                              properties:
                                chapAuthDiscovery:
                                  type: boolean
                                chapAuthSession:
                                  type: boolean
                                fsType:
                                  type: string
                                initiatorName:
                                  type: string
                                iqn:
                                  type: string
                                iscsiInterface:
                                  type: string
                                lun:
                                  format: int32
                                  type: integer
                                portals:
                                  items:
                                    type: string
                                  type: array
                                readOnly:
                                  type: boolean
                                secretRef:
                                  properties:
                                    name:
                                      type: string
                                  required:
                                  - name
                                  type: object
                                targetPortal:
                                  type: string
                              required:
                              - iqn
                              - lun
                              - targetPortal
                              type: object
                            name:
                              type: string
                            nfs:
                              properties:
                                path:
                                  type: string
                                readOnly:
                                  type: boolean
                                server:
                                  type: string
                              required:
                              - path
                              - server
                              type: object
                            persistentVolumeClaim:
                              properties:
                                claimName:
                                  type: string
                                readOnly:
                                  type: boolean
                              required:
                              - claimName
                              type: object
                            photonPersistentDisk:
                              properties:
                                fsType:
                                  type: string
                                pdID:
                                  type: string
                              required:
                              - pdID
                              type: object
                            portworxVolume:
                              properties:
                                fsType:
                                  type: string
                                readOnly:
                                  type: boolean
                                volumeID:
                                  type: string
                              required:
                              - volumeID
                              type: object
                            projected:
                              properties:
                                defaultMode:
                                  format: int32
                                  type: integer
                                sources:
                                  items:
                                    properties:
                                      clusterTrustBundle:
                                        properties:
                                          labelSelector:
                                            properties:
                                              matchExpressions:
                                                items:
                                                  properties:
                                                    key:
                                                      type: string
                                                    operator:
                                                      type: string
                                                    values:
                                                      items:
                                                        type: string
                                                      type: array
                                                  required:
                                                  - key
                                                  - operator
                                                  type: object
                                                type: array
                                              matchLabels:
                                                additionalProperties:
                                                  type: string
                                                type: object
                                            type: object
                                          name:
                                            type: string
                                          optional:
                                            type: boolean
                                          path:
                                            type: string
                                          signerName:
                                            type: string
                                        required:
                                        - path
                                        type: object
                                      configMap:
                                        properties:
                                          items:
                                            items:
                                              properties:
                                                key:
                                                  type: string
                                                mode:
                                                  format: int32
                                                  type: integer
                                                path:
                                                  type: string
                                              required:
                                              - key
                                              - path
                                              type: object
                                            type: array
                                          name:
                                            type: string
                                          optional:
                                            type: boolean
                                        required:
                                        - name
                                        type: object
                                      downwardAPI:
                                        properties:
                                          items:
                                            items:
                                              properties:
                                                fieldRef:
                                                  properties:
                                                    apiVersion:
                                                      type: string
                                                    fieldPath:
                                                      type: string
                                                  required:
                                                  - fieldPath
                                                  type: object
                                                mode:
                                                  format: int32
                                                  type: integer
                                                path:
                                                  type: string
                                                resourceFieldRef:
                                                  properties:
                                                    containerName:
                                                      type: string
                                                    divisor:
                                                      nullable: true
                                                      x-kubernetes-int-or-string: true
                                                    resource:
                                                      type: string
                                                  required:
                                                  - resource
                                                  type: object
                                              required:
                                              - path
                                              type: object
                                            type: array
                                        type: object
                                      secret:
                                        properties:
                                          items:
                                            items:
                                              properties:
                                                key:
                                                  type: string
                                                mode:
                                                  format: int32
                                                  type: integer
                                                path:
                                                  type: string
                                              required:
                                              - key
                                              - path
                                              type: object
                                            type: array
                                          name:
                                            type: string
                                          optional:
                                            type: boolean
                                        required:
                                        - name
                                        type: object
                                      serviceAccountToken:
                                        properties:
                                          audience:
                                            type: string
                                          expirationSeconds:
                                            format: int64
                                            type: integer
                                          path:
                                            type: string
                                        required:
                                        - path
                                        type: object
                                    type: object
                                  type: array
                              type: object
                            quobyte:
                              properties:
                                group:
                                  type: string
                                readOnly:
                                  type: boolean
                                registry:
                                  type: string
                                tenant:
                                  type: string
                                user:
                                  type: string
                                volume:
                                  type: string
                              required:
                              - registry
                              - volume
                              type: object
                            rbd:
                              properties:
                                fsType:
                                  type: string
                                image:
                                  type: string
                                keyring:
                                  type: string
                                monitors:
                                  items:
                                    type: string
                                  type: array
                                pool:
                                  type: string
                                readOnly:
                                  type: boolean
                                secretRef:
                                  properties:
                                    name:
                                      type: string
                                  required:
                                  - name
                                  type: object
                                user:
                                  type: string
                              required:
                              - image
                              - monitors
                              type: object
                            scaleIO:
                              properties:
                                fsType:
                                  type: string
                                gateway:
                                  type: string
                                protectionDomain:
                                  type: string
                                readOnly:
                                  type: boolean
                                secretRef:
                                  properties:
                                    name:
                                      type: string
                                  required:
                                  - name
                                  type: object
                                sslEnabled:
                                  type: boolean
                                storageMode:
                                  type: string
                                storagePool:
                                  type: string
                                system:
                                  type: string
                                volumeName:
                                  type: string
                              required:
                              - gateway
                              - secretRef
                              - system
                              type: object
                            secret:
                              properties:
                                defaultMode:
                                  format: int32
                                  type: integer
                                items:
                                  items:
                                    properties:
                                      key:
                                        type: string
                                      mode:
                                        format: int32
                                        type: integer
                                      path:
                                        type: string
                                    required:
                                    - key
                                    - path
                                    type: object
                                  type: array
                                optional:
                                  type: boolean
                                secretName:
                                  type: string
                              type: object
                            storageos:
                              properties:
                                fsType:
                                  type: string
                                readOnly:
                                  type: boolean
                                secretRef:
                                  properties:
                                    name:
                                      type: string
                                  required:
                                  - name
                                  type: object
                                volumeName:
                                  type: string
                                volumeNamespace:
                                  type: string
                              type: object
                            vsphereVolume:
                              properties:
                                fsType:
                                  type: string
                                storagePolicyID:
                                  type: string
                                storagePolicyName:
                                  type: string
                                volumePath:
                                  type: string
                              required:
                              - volumePath
                              type: object
                          required:
                          - name
                          type: object
                          x-kubernetes-validations:
                          - message: the operator owns the volumes data, conf, secrets, backups, s3-ca and moon-tmp
                            rule: "!(self.name in ['data', 'conf', 'secrets', 'backups', 's3-ca', 'moon-tmp'])"
                        maxItems: 64
                        type: array
                    type: object
                    x-kubernetes-validations:
                    - message: the operator owns restartPolicy
                      rule: "!has(self.restartPolicy)"
                    - message: the operator owns hostname
                      rule: "!has(self.hostname)"
                    - message: the operator owns subdomain
                      rule: "!has(self.subdomain)"
                    - message: the operator owns activeDeadlineSeconds
                      rule: "!has(self.activeDeadlineSeconds)"
                    - message: the operator owns ephemeralContainers
                      rule: "!has(self.ephemeralContainers)"
                    - message: "hostNetwork: all nodes have the same ports"
                      rule: "!has(self.hostNetwork) || !self.hostNetwork"
                type: object
              progressDeadlineSeconds:
                default: 600
                description: The time without progress after which the condition Stalled is true.
                format: uint32
                maximum: 604800.0
                minimum: 1.0
                type: integer
              readReplicas:
                default: 0
                description: Nodes of each shard that serve reads and do not vote.
                format: uint32
                maximum: 32.0
                minimum: 0.0
                type: integer
              resources:
                default: {}
                description: >-
                  CPU and memory of each node and Job. A memory limit also sets the default of
                  max_memory.
                properties:
                  claims:
                    items:
                      properties:
                        name:
                          type: string
                        request:
                          type: string
                      required:
                      - name
                      type: object
                    type: array
                  limits:
                    properties:
                      cpu:
                        minimum: 0.0
                        pattern: ^\+?([0-9]+(\.[0-9]*)?|\.[0-9]+)([numkMGTPE]|[KMGTPE]i|[eE][-+]?[0-9]+)?$
                        x-kubernetes-preserve-unknown-fields: true
                      memory:
                        nullable: true
                        x-kubernetes-int-or-string: true
                        x-kubernetes-validations:
                        - message: "write memory as 512Mi or 1Gi: GB is no unit, and m means thousandths of a byte"
                          rule: "(type(self) == int || isQuantity(self)) && (self == 0 || self == '0' || !(type(self) == int ? quantity('0').add(self) : quantity(self)).isLessThan(quantity('1M')))"
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  requests:
                    properties:
                      cpu:
                        minimum: 0.0
                        pattern: ^\+?([0-9]+(\.[0-9]*)?|\.[0-9]+)([numkMGTPE]|[KMGTPE]i|[eE][-+]?[0-9]+)?$
                        x-kubernetes-preserve-unknown-fields: true
                      memory:
                        nullable: true
                        x-kubernetes-int-or-string: true
                        x-kubernetes-validations:
                        - message: "write memory as 512Mi or 1Gi: GB is no unit, and m means thousandths of a byte"
                          rule: "(type(self) == int || isQuantity(self)) && (self == 0 || self == '0' || !(type(self) == int ? quantity('0').add(self) : quantity(self)).isLessThan(quantity('1M')))"
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                type: object
                x-kubernetes-validations:
                - message: requests.memory must not exceed limits.memory
                  rule: "!has(self.requests) || !has(self.requests.memory) || !has(self.limits) || !has(self.limits.memory) || !(type(self.requests.memory) == int ? quantity('0').add(self.requests.memory) : quantity(self.requests.memory)).isGreaterThan((type(self.limits.memory) == int ? quantity('0').add(self.limits.memory) : quantity(self.limits.memory)))"
              restore:
                description: The backup or archive whose keys a new cluster gets before it serves clients.
                nullable: true
                properties:
                  at:
                    description: The moment of the archive, such as 2026-12-29T14:30:00Z, or latest.
                    maxLength: 64
                    nullable: true
                    type: string
                    x-kubernetes-validations:
                    - message: at is latest or a fixed time, such as 2026-12-29T14:30:00Z
                      rule: self == 'latest' || self.matches('^[0-9]') && !self.contains('ago')
                  claim:
                    description: The PersistentVolumeClaim with the files.
                    minLength: 1
                    nullable: true
                    type: string
                  clusterId:
                    description: The cluster to restore, if the archive has several.
                    minLength: 1
                    nullable: true
                    type: string
                  files:
                    description: Paths in that volume. One file has a whole cluster.
                    items:
                      minLength: 1
                      type: string
                    maxItems: 64
                    minItems: 1
                    nullable: true
                    type: array
                  s3:
                    description: Access to the bucket, if it differs from spec.s3.
                    nullable: true
                    properties:
                      caSecret:
                        description: >-
                          A Secret whose ca.crt verifies the server, in place of the public CA
                          certificates.
                        minLength: 1
                        nullable: true
                        type: string
                      credentialsSecret:
                        description: >-
                          A Secret with AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and perhaps
                          AWS_SESSION_TOKEN.
                        minLength: 1
                        nullable: true
                        type: string
                    type: object
                  url:
                    description: "A backup, as s3://BUCKET/NAME. With at: an archive, as s3://BUCKET/PREFIX."
                    nullable: true
                    pattern: ^s3://[^/?@:]+(/[^?]*)?(\?[^@]*)?$
                    type: string
                type: object
                x-kubernetes-validations:
                - message: restore needs either url, or claim and files
                  rule: has(self.claim) != has(self.url) && has(self.claim) == has(self.files)
                - message: at and s3 need url
                  rule: has(self.url) || !has(self.at) && !has(self.s3)
                - message: clusterId needs at
                  rule: has(self.at) || !has(self.clusterId)
              s3:
                description: Access to the buckets of archive, backups and restore.
                nullable: true
                properties:
                  caSecret:
                    description: >-
                      A Secret whose ca.crt verifies the server, in place of the public CA
                      certificates.
                    minLength: 1
                    nullable: true
                    type: string
                  credentialsSecret:
                    description: >-
                      A Secret with AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and perhaps
                      AWS_SESSION_TOKEN.
                    minLength: 1
                    nullable: true
                    type: string
                type: object
              service:
                description: The service for plain Redis clients.
                nullable: true
                properties:
                  annotations:
                    additionalProperties:
                      type: string
                    description: Annotations, such as those that configure a load balancer.
                    nullable: true
                    type: object
                  loadBalancerSourceRanges:
                    description: The networks that may reach a load balancer.
                    items:
                      type: string
                    nullable: true
                    type: array
                  type:
                    description: ClusterIP, NodePort or LoadBalancer.
                    nullable: true
                    pattern: ^(ClusterIP|NodePort|LoadBalancer)$
                    type: string
                type: object
                x-kubernetes-validations:
                - message: loadBalancerSourceRanges needs the type LoadBalancer
                  rule: "!has(self.loadBalancerSourceRanges) || has(self.type) && self.type == 'LoadBalancer'"
              settings:
                additionalProperties:
                  description: >-
                    IntOrString is a type that can hold an int32 or a string.  When used in JSON or
                    YAML marshalling and unmarshalling, it produces or consumes the inner type. 
                    This allows you to have, for example, a JSON field that can accept a name or number.
                  x-kubernetes-int-or-string: true
                default: {}
                description: >-
                  Keys of the configuration file, such as max_memory. A change restarts the pods
                  one by one.
                maxProperties: 64
                type: object
                x-kubernetes-validations:
                - message: a setting is not a configuration key, or the operator sets it
                  rule: >-
                    self.all(key, key.matches('^[a-z_]+$') &&
                    !key.matches('^(data|cluster.*|password.*|tls_.*|backup_.*|rpc_plaintext|forward|preferred_zone)$'))
              sharding:
                description: |-
                  With true, sharding is turned on for good, and transactions and scripts over several slots
                  fail. With false it is never turned on. If it is not set, more shards turn sharding on only
                  while no client has used such commands.
                nullable: true
                type: boolean
              shards:
                default: 1
                description: >-
                  Raft groups that share the keys. With autoscaling.shards it is the number to
                  begin with.
                format: uint32
                maximum: 64.0
                minimum: 1.0
                type: integer
              storage:
                default:
                  size: 10Gi
                description: The volume of each node.
                properties:
                  className:
                    description: The storage class, if it is not the default one.
                    maxLength: 253
                    nullable: true
                    type: string
                  size:
                    default: 10Gi
                    description: >-
                      About four times the data of a shard. It can grow if the storage class allows
                      that.
                    maxLength: 20
                    pattern: ^[1-9][0-9]*(\.[0-9]+)?[MGTP]i?$
                    type: string
                type: object
                x-kubernetes-validations:
                - message: the storage class cannot change
                  rule: >-
                    has(self.className) == has(oldSelf.className) && (!has(self.className) ||
                    self.className == oldSelf.className)
              tls:
                description: TLS on all ports.
                nullable: true
                properties:
                  secret:
                    description: |-
                      A Secret with tls.crt, tls.key and ca.crt. The certificate is for server and client
                      authentication, and names NAME.NAMESPACE.svc.
                    minLength: 1
                    type: string
                required:
                - secret
                type: object
              tolerations:
                default: []
                description: Tolerations of the pods.
                items:
                  description: >-
                    The pod this Toleration is attached to tolerates any taint that matches the
                    triple <key,value,effect> using the matching operator <operator>.
                  properties:
                    effect:
                      description: >-
                        Effect indicates the taint effect to match. Empty means match all taint
                        effects. When specified, allowed values are NoSchedule, PreferNoSchedule and NoExecute.
                      type: string
                    key:
                      description: >-
                        Key is the taint key that the toleration applies to. Empty means match all
                        taint keys. If the key is empty, operator must be Exists; this combination means to
                        match all values and all keys.
                      type: string
                    operator:
                      description: >-
                        Operator represents a key's relationship to the value. Valid operators are
                        Exists and Equal. Defaults to Equal. Exists is equivalent to wildcard for value, so
                        that a pod can tolerate all taints of a particular category.
                      type: string
                    tolerationSeconds:
                      description: >-
                        TolerationSeconds represents the period of time the toleration (which must be
                        of effect NoExecute, otherwise this field is ignored) tolerates the taint. By
                        default, it is not set, which means tolerate the taint forever (do not evict). Zero
                        and negative values will be treated as 0 (evict immediately) by the system.
                      format: int64
                      type: integer
                    value:
                      description: >-
                        Value is the taint value the toleration matches to. If the operator is Exists,
                        the value should be empty, otherwise just a regular string.
                      type: string
                  type: object
                type: array
              users:
                description: ACL users. A user that leaves this list is deleted.
                items:
                  description: An ACL user.
                  properties:
                    name:
                      description: The name with which clients log in.
                      maxLength: 128
                      pattern: ^[!-~]+$
                      type: string
                      x-kubernetes-validations:
                      - message: the user default has spec.passwordSecret
                        rule: self != 'default'
                    passwordSecret:
                      description: A Secret whose key `password` is the password of the user.
                      minLength: 1
                      type: string
                    rules:
                      description: Rules of ACL SETUSER, such as `~shop:* +@all -@dangerous`.
                      maxLength: 4096
                      type: string
                      x-kubernetes-validations:
                      - message: "rules must not set or reset passwords: use passwordSecret"
                        rule: "!self.matches(r'(?i)(^|\\s)([<>#!]|(nopass|resetpass|reset)(\\s|$))')"
                  required:
                  - name
                  - passwordSecret
                  - rules
                  type: object
                maxItems: 64
                type: array
                x-kubernetes-list-map-keys:
                - name
                x-kubernetes-list-type: map
              voters:
                default: 3
                description: "Voters of each shard: 1, 3, 5 or 7."
                format: uint32
                maximum: 7.0
                minimum: 1.0
                type: integer
              zones:
                default: []
                description: The pods of each shard run only in these zones, and are spread evenly over them.
                items:
                  type: string
                maxItems: 16
                type: array
            required:
            - image
            type: object
            x-kubernetes-validations:
            - message: voters must be 1, 3, 5 or 7
              rule: self.voters % 2 == 1
            - message: "TLS cannot be turned on or off: restore a backup into a new cluster"
              rule: has(self.tls) == has(oldSelf.tls)
            - message: settings.max_memory must not exceed resources.limits.memory
              optionalOldSelf: true
              rule: "!('max_memory' in self.settings && has(self.resources.limits) && has(self.resources.limits.memory)) || (type(self.settings['max_memory']) == int ? double(self.settings['max_memory']) : !self.settings['max_memory'].matches('^[0-9]') ? 0.0 : double(self.settings['max_memory'].find('^[0-9]+')) * (self.settings['max_memory'].matches('[Gg]') ? 1073741824.0 : self.settings['max_memory'].matches('[Mm]') ? 1048576.0 : self.settings['max_memory'].matches('[Kk]') ? 1024.0 : 1.0)) <= (type(self.resources.limits.memory) == int ? double(self.resources.limits.memory) : quantity(self.resources.limits.memory).asApproximateFloat()) || oldSelf.hasValue() && 'max_memory' in oldSelf.value().settings && has(oldSelf.value().resources.limits) && has(oldSelf.value().resources.limits.memory) && oldSelf.value().settings['max_memory'] == self.settings['max_memory'] && oldSelf.value().resources.limits.memory == self.resources.limits.memory"
            - message: set the archive in archive or in settings, not in both
              rule: "!has(self.archive) || !('archive' in self.settings || 'archive_retention' in self.settings)"
            - message: "a required node affinity would replace zones: name the zones in it, or use nodeSelector"
              rule: "!has(self.zones) || size(self.zones) == 0 || !has(self.podTemplate) || !has(self.podTemplate.spec) || !has(self.podTemplate.spec.affinity) || !has(self.podTemplate.spec.affinity.nodeAffinity) || !has(self.podTemplate.spec.affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution)"
            - message: only a new cluster can be restored from a backup
              rule: "!has(self.restore) || has(oldSelf.restore)"
            - message: >-
                autoscaling.shards needs writesPerSecond, resources.limits.memory or
                settings.max_memory
              rule: "!has(self.autoscaling) || !has(self.autoscaling.shards) || has(self.autoscaling.shards.writesPerSecond) || 'max_memory' in self.settings || has(self.resources.limits) && has(self.resources.limits.memory)"
          status:
            description: The state of the cluster.
            nullable: true
            properties:
              backup:
                description: The backup of the latest backups.request.
                nullable: true
                properties:
                  location:
                    description: The URL of the backup, or its file in backups.claim.
                    type: string
                  message:
                    description: What the backup waits for, or why it has failed.
                    type: string
                  phase:
                    description: Pending, Running, Complete or Failed.
                    enum:
                    - Pending
                    - Running
                    - Complete
                    - Failed
                    type: string
                  request:
                    description: The value of backups.request.
                    type: string
                required:
                - location
                - message
                - phase
                - request
                type: object
              clusterNumber:
                default: ""
                description: The cluster ID of shard 0.
                type: string
              conditions:
                default: []
                description: |-
                  Ready, Degraded, Progressing, Stalled, MemoryPressure, DiskPressure, BackupFailing,
                  ArchiveFailing, ScalingLimited and SpecIgnored.
                items:
                  description: >-
                    Condition contains details for one aspect of the current state of this API
                    Resource.
                  properties:
                    lastTransitionTime:
                      description: >-
                        lastTransitionTime is the last time the condition transitioned from one status
                        to another. This should be when the underlying condition changed.  If that is not
                        known, then using the time when the API field changed is acceptable.
                      format: date-time
                      type: string
                    message:
                      description: >-
                        message is a human readable message indicating details about the transition.
                        This may be an empty string.
                      type: string
                    observedGeneration:
                      description: >-
                        observedGeneration represents the .metadata.generation that the condition was
                        set based upon. For instance, if .metadata.generation is currently 12, but the
                        .status.conditions[x].observedGeneration is 9, the condition is out of date with
                        respect to the current state of the instance.
                      format: int64
                      type: integer
                    reason:
                      description: >-
                        reason contains a programmatic identifier indicating the reason for the
                        condition's last transition. Producers of specific condition types may define expected
                        values and meanings for this field, and whether the values are considered a
                        guaranteed API. The value should be a CamelCase string. This field may not be empty.
                      type: string
                    status:
                      description: status of the condition, one of True, False, Unknown.
                      type: string
                    type:
                      description: type of condition in CamelCase or in foo.example.com/CamelCase.
                      type: string
                  required:
                  - lastTransitionTime
                  - message
                  - reason
                  - status
                  - type
                  type: object
                type: array
                x-kubernetes-list-map-keys:
                - type
                x-kubernetes-list-type: map
              crossSlotCommands:
                default: false
                description: Whether clients have used commands that sharding refuses.
                type: boolean
              filledBy:
                description: A hash of the restore that has filled the volumes, or none.
                nullable: true
                type: string
              leaders:
                default: ""
                description: The pods that lead, one for each shard.
                type: string
              mapVersion:
                default: 0
                description: The version of the slot map at the last change of a phase.
                format: uint64
                minimum: 0.0
                type: integer
              nextShard:
                default: 0
                description: The number in the names of the next new shard.
                format: uint32
                minimum: 0.0
                type: integer
              observedGeneration:
                description: The generation of the spec that this status is about.
                format: int64
                nullable: true
                type: integer
              readyPods:
                default: ""
                description: Ready pods, and all pods.
                type: string
              restoring:
                default: false
                description: Whether clients are kept out until the backup is restored.
                type: boolean
              scaledFrom:
                description: The shards and read replicas of the spec from which autoscaling has gone on.
                items:
                  format: uint32
                  minimum: 0.0
                  type: integer
                maxItems: 2
                minItems: 2
                nullable: true
                type: array
              scaledReadReplicas:
                description: The number of read replicas that autoscaling has chosen.
                format: uint32
                minimum: 0.0
                nullable: true
                type: integer
              scaledShards:
                description: The number of shards that autoscaling has chosen.
                format: uint32
                minimum: 0.0
                nullable: true
                type: integer
              selector:
                default: ""
                description: Selects the leader of each shard, for a HorizontalPodAutoscaler.
                type: string
              shardCount:
                default: 0
                description: The shards that serve.
                format: uint32
                minimum: 0.0
                type: integer
              shards:
                default: []
                description: The shards that have pods.
                items:
                  description: The state of one shard.
                  properties:
                    clusterNumber:
                      description: The cluster ID of its Raft group.
                      nullable: true
                      type: string
                    id:
                      description: The number in the names of its objects.
                      format: uint32
                      minimum: 0.0
                      type: integer
                    leader:
                      description: The pod that leads.
                      nullable: true
                      type: string
                    phase:
                      description: Founding, Adopted, Joining, Serving, Leaving or Removed.
                      enum:
                      - Founding
                      - Adopted
                      - Joining
                      - Serving
                      - Leaving
                      - Removed
                      type: string
                    pods:
                      description: The size of its StatefulSet.
                      format: uint32
                      minimum: 0.0
                      type: integer
                    repair:
                      description: "The stage of a repair: Recover, Restart or Replace."
                      enum:
                      - Recover
                      - Restart
                      - Replace
                      - null
                      nullable: true
                      type: string
                    slots:
                      description: The number of its slots.
                      format: uint32
                      minimum: 0.0
                      nullable: true
                      type: integer
                    survivor:
                      description: The node that is recovered.
                      format: uint32
                      minimum: 0.0
                      nullable: true
                      type: integer
                  required:
                  - id
                  - phase
                  - pods
                  type: object
                type: array
              step:
                default: ""
                description: What the operator does, or waits for. Empty if everything is as in the spec.
                type: string
              strictPortsByDefault:
                description: >-
                  Whether the cluster was created with strict ports. settings.strict_ports
                  overrides it.
                nullable: true
                type: boolean
              users:
                description: The ACL users that the operator manages.
                items:
                  type: string
                type: array
              volumeSize:
                description: The size that all bound PVCs request at least.
                maxLength: 20
                nullable: true
                type: string
            type: object
        required:
        - spec
        title: MoonCluster
        type: object
        x-kubernetes-validations:
        - message: the name must be a DNS label of at most 40 characters that begins with a letter
          rule: self.metadata.name.matches('^[a-z]([-a-z0-9]{0,38}[a-z0-9])?$')
        - message: volumes cannot shrink
          rule: "!has(oldSelf.status) || !has(oldSelf.status.volumeSize) || !quantity(self.spec.storage.size).isLessThan(quantity(oldSelf.status.volumeSize))"
    served: true
    storage: true
    subresources:
      scale:
        labelSelectorPath: .status.selector
        specReplicasPath: .spec.shards
        statusReplicasPath: .status.shardCount
      status: {}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: moon-operator
  namespace: moon-system
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: moon-operator
rules:
  - apiGroups: [moon.internal]
    resources: [moonclusters]
    verbs: [get, list, watch]
  - apiGroups: [moon.internal]
    resources: [moonclusters/status]
    verbs: [update]
  - apiGroups: [apps]
    resources: [statefulsets]
    verbs: [get, list, watch, create, patch, delete]
  - apiGroups: [""]
    resources: [pods, persistentvolumeclaims]
    verbs: [list, watch, patch, delete]
  - apiGroups: [""]
    resources: [configmaps]
    verbs: [get, list, watch, create, patch, delete]
  - apiGroups: [policy]
    resources: [poddisruptionbudgets]
    verbs: [get, list, watch, create, patch, delete]
  # Some API servers ask for `delete` from whoever sets the owner of an object.
  - apiGroups: [""]
    resources: [services]
    verbs: [get, list, watch, create, patch, delete]
  - apiGroups: [""]
    resources: [secrets]
    verbs: [get, create]
  - apiGroups: [batch]
    resources: [jobs]
    verbs: [list, watch, create, delete]
  - apiGroups: [""]
    resources: [events]
    verbs: [create, list]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: moon-operator
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: moon-operator
subjects:
  - kind: ServiceAccount
    name: moon-operator
    namespace: moon-system
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: moon-operator-lease
  namespace: moon-system
rules:
  # Kubernetes cannot limit `create` to a name.
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [moon-operator]
    verbs: [get, update]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: moon-operator-lease
  namespace: moon-system
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: moon-operator-lease
subjects:
  - kind: ServiceAccount
    name: moon-operator
    namespace: moon-system

---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: moon-operator
  namespace: moon-system
  labels:
    app.kubernetes.io/name: moon-operator
    app.kubernetes.io/instance: moon-operator
spec:
  replicas: 1
  # The old pod releases the Lease before the new one starts.
  strategy:
    type: Recreate
  selector:
    matchLabels:
      app.kubernetes.io/name: moon-operator
      app.kubernetes.io/instance: moon-operator
  template:
    metadata:
      labels:
        app.kubernetes.io/name: moon-operator
        app.kubernetes.io/instance: moon-operator
    spec:
      serviceAccountName: moon-operator
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/name: moon-operator
                    app.kubernetes.io/instance: moon-operator
      containers:
        - name: operator
          image: "moon-operator:0.7.0"
          imagePullPolicy: IfNotPresent
          args:
            - run
            - --cluster-domain=cluster.local
            - --interval=5
            - --lease=moon-operator
            - --port=8080
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
          ports:
            - name: http
              containerPort: 8080
          livenessProbe:
            httpGet: {path: /livez, port: http}
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 3
            timeoutSeconds: 5
          resources:
            limits:
              memory: 512Mi
            requests:
              cpu: 50m
              memory: 64Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: tmp
              mountPath: /tmp
      volumes:
        # The credentials for kvctl, while a step runs.
        - name: tmp
          emptyDir:
            medium: Memory
            sizeLimit: 16Mi
