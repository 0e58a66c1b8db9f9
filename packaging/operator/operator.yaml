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
                description: Scheduled backups.
                nullable: true
                properties:
                  claim:
                    description: A PersistentVolumeClaim that all pods can mount.
                    minLength: 1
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
                required:
                - claim
                type: object
              image:
                description: The image with kvserver and kvctl, version 0.3.0 or later.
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
              readReplicas:
                default: 0
                description: Nodes of each shard that serve reads and do not vote.
                format: uint32
                maximum: 32.0
                minimum: 0.0
                type: integer
              resources:
                default:
                  limits: {}
                  requests: {}
                description: CPU and memory of each node. A memory limit also sets the default of max_memory.
                properties:
                  limits:
                    additionalProperties:
                      description: >-
                        IntOrString is a type that can hold an int32 or a string.  When used in JSON or
                        YAML marshalling and unmarshalling, it produces or consumes the inner type. 
                        This allows you to have, for example, a JSON field that can accept a name or number.
                      x-kubernetes-int-or-string: true
                    default: {}
                    description: What a node may use at most.
                    type: object
                  requests:
                    additionalProperties:
                      description: >-
                        IntOrString is a type that can hold an int32 or a string.  When used in JSON or
                        YAML marshalling and unmarshalling, it produces or consumes the inner type. 
                        This allows you to have, for example, a JSON field that can accept a name or number.
                      x-kubernetes-int-or-string: true
                    default: {}
                    description: What the scheduler reserves.
                    type: object
                type: object
              restore:
                description: Backup files whose keys a new cluster gets before it serves clients.
                nullable: true
                properties:
                  claim:
                    description: The PersistentVolumeClaim with the files.
                    minLength: 1
                    type: string
                  files:
                    description: Paths in that volume. One file has a whole cluster.
                    items:
                      minLength: 1
                      type: string
                    maxItems: 64
                    minItems: 1
                    type: array
                required:
                - claim
                - files
                type: object
              settings:
                additionalProperties:
                  description: >-
                    IntOrString is a type that can hold an int32 or a string.  When used in JSON or
                    YAML marshalling and unmarshalling, it produces or consumes the inner type. 
                    This allows you to have, for example, a JSON field that can accept a name or number.
                  x-kubernetes-int-or-string: true
                default: {}
                description: >-
                  Keys of the conf file, such as max_memory. A change restarts the pods one by
                  one.
                maxProperties: 64
                type: object
                x-kubernetes-validations:
                - message: a setting is no key of the conf file, or the operator sets it
                  rule: >-
                    self.all(key, key.matches('^[a-z_]+$') &&
                    !key.matches('^(data|cluster.*|password.*|tls_.*|backup_.*|rpc_plaintext|forward|preferred_zone)$'))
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
            - message: only a new cluster can be restored from a backup
              rule: "!has(self.restore) || has(oldSelf.restore)"
            - message: >-
                autoscaling.shards needs writesPerSecond, resources.limits.memory or
                settings.max_memory
              rule: "!has(self.autoscaling) || !has(self.autoscaling.shards) || has(self.autoscaling.shards.writesPerSecond) || 'max_memory' in self.settings || 'memory' in self.resources.limits"
          status:
            description: The state of the cluster.
            nullable: true
            properties:
              clusterNumber:
                default: ""
                description: The cluster number of shard 0.
                type: string
              conditions:
                default: []
                description: Ready, Progressing, Degraded and ScalingLimited.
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
              readyPods:
                default: ""
                description: Ready pods, and all pods.
                type: string
              restoring:
                default: false
                description: Whether clients are kept out until the backup is restored.
                type: boolean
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
                description: Selects one pod of each shard, for a HorizontalPodAutoscaler.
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
                      description: The cluster number of its Raft group.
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
                    slots:
                      description: The number of its slots.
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
              volumeSize:
                description: The size that all bound claims request at least.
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
    verbs: [get, list, create, patch, delete]
  - apiGroups: [""]
    resources: [pods, persistentvolumeclaims]
    verbs: [list, patch, delete]
  - apiGroups: [""]
    resources: [configmaps]
    verbs: [get, create, patch, delete]
  - apiGroups: [policy]
    resources: [poddisruptionbudgets]
    verbs: [get, create, patch, delete]
  # Some API servers ask for `delete` from whoever sets the owner of an object.
  - apiGroups: [""]
    resources: [services]
    verbs: [get, create, patch, delete]
  - apiGroups: [""]
    resources: [secrets]
    verbs: [get, create]
  - apiGroups: [batch]
    resources: [jobs]
    verbs: [list, create, delete]
  - apiGroups: [""]
    resources: [events]
    verbs: [create]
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
apiVersion: apps/v1
kind: Deployment
metadata:
  name: moon-operator
  namespace: moon-system
  labels:
    app.kubernetes.io/name: moon-operator
    app.kubernetes.io/instance: moon-operator
spec:
  # One at a time. The clusters serve on without it.
  replicas: 1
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
      containers:
        - name: operator
          image: "moon-operator:0.4.0"
          imagePullPolicy: IfNotPresent
          args:
            - run
            - --cluster-domain=cluster.local
            - --interval=5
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
