image:
  # Where you have pushed the image of `packaging/build operator`.
  repository: moon-operator
  # Empty for the version of the chart.
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# One process acts, and the others stand by. The clusters serve on without any.
replicas: 1

# Manage only this namespace. The operator then gets a Role there, and no ClusterRole.
watchNamespace: ""
# The DNS domain of the Kubernetes cluster.
clusterDomain: cluster.local
# Seconds between two looks at a cluster that needs no step.
interval: 5

resources:
  requests:
    cpu: 50m
    memory: 64Mi
  limits:
    memory: 512Mi
nodeSelector: {}
tolerations: []
