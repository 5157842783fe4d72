# For a parent chart. If false, the chart has no resources.
enabled: true
# What the names of the resources begin with. Empty for the name of the release.
fullnameOverride: ""

# The number of servers: 1, 3, 5 or 7. Change it with Helm, not with `kubectl scale`.
replicas: 3
# The Secret that `callboard init -kubernetes` wrote.
secretName: callboard

image:
  # The name in the archive of `cargo images`.
  repository: localhost/callboard
  # Empty for the version of the chart.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# The claim of each server. Neither value can be changed later.
storage:
  size: 10Gi
  # Empty for the default class.
  className: ""

# The Service NAME, for the API. As a ClusterIP it also has DNS; published, it never does.
service:
  type: ClusterIP
  clusterIP: ""
  annotations: {}

# The Service NAME-dns. DNS needs no token, so keep it inside your network.
dnsService:
  type: ClusterIP
  clusterIP: ""
  annotations: {}

# The leader saves snapshots beside its data. Allow for them in storage.size.
# With a directory in config.snapshots, these values have no effect.
snapshots:
  enabled: true
  interval: 1h
  retain: 6
  # Another directory needs extraVolumes and extraVolumeMounts.
  directory: /var/lib/callboard/snapshots

# A ServiceMonitor for the Prometheus Operator.
serviceMonitor:
  enabled: false
  # A Secret whose key `token` has agent:read.
  tokenSecretName: callboard-metrics
  interval: 30s
  labels: {}

# Further settings of the servers, with the keys of their configuration files.
config: {}
# Whether the servers may verify the tokens of service accounts. This needs a ClusterRole.
reviewTokens: true
clusterDomain: cluster.local

resources:
  requests:
    cpu: 100m
    memory: 128Mi
# Whether each server needs a node of its own.
requireSeparateNodes: true
nodeSelector: {}
tolerations: []
priorityClassName: ""
podAnnotations: {}
podLabels: {}
# Replaces the default as a whole, which has user, group and fsGroup 65532, and passes Pod Security `restricted`.
podSecurityContext: {}
extraVolumes: []
extraVolumeMounts: []
# How long a server that is to stop stays, while the others have no majority without it.
terminationGracePeriodSeconds: 3600

# The way in for browsers: `callboard-sidecar edge` behind the Service NAME-edge.
edge:
  enabled: false
  # Its name in intentions, and that of its ingress-gateway entry.
  name: edge
  replicas: 2
  # Each as for --route, such as shop.example.com/api=api. Without any, it follows the entry.
  routes: []
  # Secrets of type kubernetes.io/tls. Without any, port 80 serves the routes in plain HTTP.
  tlsSecrets: []
  # Further ports of the Service, for TCP routes or the listeners of the entry: [{name: db, port: 5432}].
  extraPorts: []
  # Further flags, such as --trusted-proxy=10.0.0.0/8.
  extraArgs: []
  image:
    repository: localhost/callboard-sidecar
    # Empty for that of the servers.
    tag: ""
  service:
    type: LoadBalancer
    clusterIP: ""
    annotations: {}
  resources:
    requests:
      cpu: 100m
      memory: 64Mi
  nodeSelector: {}
  tolerations: []
  podLabels: {}
  podAnnotations: {}
