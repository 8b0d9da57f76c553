# Values for the chart of release 0.1.2. Together with existing-secrets.yaml, they set each of its values.
image: {repository: hoard, tag: "0.1.2", pullPolicy: Always}
imagePullSecrets: [{name: registry}]
replicaCount: 5
cluster: {replicas: 5, minReplicas: 3}
standalone: true
resources: {requests: {cpu: "2"}, limits: {memory: 4Gi}}
maxmemoryPolicy: allkeys-adaptive
persistence: {enabled: true, mode: always, size: 8Gi, storageClass: fast}
auth: {password: recorded}
users: {acl: "user shop on >secret ~cart:* +@all"}
tls:
  enabled: true
  mode: optional
  certManager: {enabled: true, issuerRef: {name: ours, kind: ClusterIssuer}}
clusterDomain: cluster.test
sentinel: {enabled: true, masterName: carts, roles: all-masters, auth: false}
extraEnv: [{name: HOARD_ANY_KEY_ORDER, value: strict}]
terminationGracePeriodSeconds: 300
spread: {zones: hard, machines: hard}
nodeSelector: {pool: cache}
tolerations: [{key: cache, operator: Exists}]
priorityClassName: high
podAnnotations: {note: carts}
podLabels: {team: shop}
metrics:
  serviceMonitor: {enabled: true, interval: 15s, labels: {release: metrics}}
  prometheusRule: {enabled: true, labels: {release: alerts}}
  dashboard: {enabled: true, labels: {grafana_dashboard: shop}}
networkPolicy:
  enabled: true
  clientsFrom: [{podSelector: {matchLabels: {team: shop}}}]
  httpFrom: [{namespaceSelector: {matchLabels: {team: monitoring}}}]
backup:
  enabled: true
  existingClaim: backups
  schedule: "30 1 * * *"
  keep: 14
  resources: {requests: {cpu: 200m, memory: 256Mi}}
