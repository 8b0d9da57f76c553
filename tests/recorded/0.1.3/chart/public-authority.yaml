# Values for the chart of release 0.1.3: the alternatives to those in private-authority.yaml.
image: {repository: hoard, tag: "0.1.3"}
useGlobal: true
global: {defaultStorageClass: slow}
cluster: {lostMajority: wait, dividePlainMulti: true}
compression: zstd
auth: {enabled: false}
tls: {enabled: true, existingSecret: mine, serverName: cache.example.com, publicAuthority: true, clientSecret: client}
service: {type: NodePort}
openShift: true
metrics: {serviceMonitor: {enabled: true}}
backup: {enabled: true, existingClaim: backups}
