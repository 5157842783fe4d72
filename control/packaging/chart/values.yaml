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

# The Service for the API and DNS.
service:
  type: ClusterIP
  clusterIP: ""
  annotations: {}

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
