# Values for the chart of release 0.1.3. Together with public-authority.yaml, they set each value that it added.
image: {repository: hoard, tag: "0.1.3"}
imagePullSecrets: [{name: registry}]
useGlobal: true
global:
  imageRegistry: mirror.test
  imagePullSecrets: [first, {name: second}]
  storageClass: fast
  defaultStorageClass: slow
commonLabels: {team: shop, cost: "42"}
podLabels: {team: cache}
standalone: true
cluster: {lostMajority: continue, noevictionDatabases: [0, 2], shardedDatabase: 1, dividePlainMulti: null}
compression: dictionary
auth: {enabled: true, password: recorded}
# Jobs use this password, and the certificate of the nodes.
users: {acl: "user default on >own ~* &* +@all"}
tls: {enabled: true, serverName: cache.example.com, publicAuthority: false, certManager: {enabled: true}}
extraEnv: [{name: HOARD_TLS_CLIENT_CA, value: /etc/hoard-tls/ca.crt}]
service: {type: LoadBalancer, annotations: {internal: "true"}, loadBalancerSourceRanges: [192.0.2.0/24]}
extraVolumes: [{name: authorities, configMap: {name: authorities}}]
extraVolumeMounts: [{name: authorities, mountPath: /etc/authorities, readOnly: true}]
serviceAccountName: cache
jobs: {podAnnotations: {sidecar: "false"}, podLabels: {team: archive}}
metrics: {serviceMonitor: {enabled: true}, prometheusRule: {enabled: true}, dashboard: {enabled: true}}
backup: {enabled: true, existingClaim: backups, deadlineSeconds: 600}
restore: {from: carts/20260131T030000Z}
