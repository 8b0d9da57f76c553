# Values for the chart of release 0.1.2: the alternatives to those in generated-secrets.yaml.
image: {repository: hoard, tag: "0.1.2"}
fullnameOverride: carts
persistence: {enabled: false}
auth: {existingSecret: mine, existingSecretPasswordKey: old}
peers: {existingSecret: mine, key: new, otherKey: old}
users: {existingSecret: mine}
tls: {enabled: true, existingSecret: mine}
sentinel: {enabled: true}
affinity:
  podAntiAffinity:
    requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: rack, labelSelector: {matchLabels: {team: shop}}}]
topologySpreadConstraints: [{maxSkew: 2, topologyKey: room, whenUnsatisfiable: DoNotSchedule}]
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 2000
  runAsGroup: 2001
  fsGroup: 2002
  fsGroupChangePolicy: Always
  seccompProfile: {type: Localhost, localhostProfile: hoard.json}
backup: {enabled: true, existingClaim: backups, user: archive, existingSecret: archive}
restore: {from: carts/20260131T030000Z}
confirm: 2
