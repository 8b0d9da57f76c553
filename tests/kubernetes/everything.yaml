# Values with all options that create objects, and with texts that need quotes.
image: {repository: "registry.example.com:5000/hoard", tag: "1.10"}
imagePullSecrets: [{name: registry}]
replicaCount: 7
cluster:
  replicas: 5
  minReplicas: 3
  lostMajority: continue
  noevictionDatabases: [0, 2]
  shardedDatabase: 1
  dividePlainMulti: false
standalone: true
resources: {limits: {memory: 7.5Gi}}
maxmemoryPolicy: noeviction
compression: dictionary
persistence: {mode: always, size: 20G, storageClass: "123"}
auth: {password: "a: \"b\" #c $(HOARD_NAME) {{ ü }}"}
users:
  acl: |
    user shop on >{{a}}:"b ~cart:* +@all -@dangerous
tls: {enabled: true, mode: optional, certManager: {enabled: true}}
sentinel: {enabled: true, masterName: "no", auth: false}
extraEnv: [{name: HOARD_THREADS, value: "2"}]
terminationGracePeriodSeconds: 600
spread: {zones: hard, machines: hard}
nodeSelector: {cache: "true"}
tolerations: [{key: cache, operator: Exists}]
priorityClassName: "null"
affinity:
  nodeAffinity:
    requiredDuringSchedulingIgnoredDuringExecution:
      nodeSelectorTerms: [{matchExpressions: [{key: disk, operator: Exists}]}]
podAnnotations: {note: "a: b"}
podLabels: {team: "007"}
commonLabels: {cost: "42", app.kubernetes.io/name: ignored}
jobs: {podLabels: {sidecar: "false"}, podAnnotations: {sidecar: "off"}}
serviceAccountName: "true"
service: {type: LoadBalancer, annotations: {internal: "true"}, loadBalancerSourceRanges: [192.0.2.0/24]}
extraVolumes: [{name: authorities, configMap: {name: authorities}}]
extraVolumeMounts: [{name: authorities, mountPath: /etc/authorities}]
metrics:
  serviceMonitor: {enabled: true, labels: {release: prometheus}}
  prometheusRule: {enabled: true}
  dashboard: {enabled: true}
networkPolicy:
  enabled: true
  clientsFrom: []
  httpFrom: [{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: monitoring}}}]
backup: {enabled: true, existingClaim: backups, schedule: "*/30 * * * *", user: "$(HOARD_HTTP)", existingSecret: mine}
restore: {from: "a b/$(HOARD_HTTP)"}
