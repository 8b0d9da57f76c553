# Values for the chart of release 0.1.4. Together with writer-with-secrets.yaml, they set each value that it added.
image: {repository: hoard, tag: "0.1.4"}
imagePullSecrets: [{name: registry}]
commonLabels: {team: shop, cost: "42"}
serviceAccountName: cache
auth: {password: recorded}
tls: {enabled: true, certManager: {enabled: true}}
extraEnv: [{name: HOARD_TLS_CLIENT_CA, value: /etc/hoard-tls/ca.crt}]
networkPolicy: {enabled: true, httpFrom: [{podSelector: {matchLabels: {app: prometheus}}}]}
metrics: {serviceMonitor: {enabled: true, interval: 20s, labels: {release: prometheus}}}
writer:
  enabled: true
  replicaCount: 2
  database: {url: "postgres://app:recorded@db.invalid/app\n", key: address}
  tables: [posts, shop.orders, "a$b"]
  queues: [likes, orders]
  outbox: |
    name = "cache"
  clusterPort: any-key
  clusterDatabase: 2
  extraArgs: [--strict-keys, --schema=shop]
  extraEnv: [{name: PGAPPNAME, value: writer}]
  extraVolumes: [{name: authorities, configMap: {name: authorities}}]
  extraVolumeMounts: [{name: authorities, mountPath: /etc/authorities, readOnly: true}]
  podAnnotations: {sidecar: "false"}
  podLabels: {team: database}
  resources: {requests: {cpu: 250m}, limits: {memory: 256Mi}}
