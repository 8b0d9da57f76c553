# Values for the chart of release 0.1.4: the alternatives to those in writer.yaml.
image: {repository: hoard, tag: "0.1.4"}
auth: {password: recorded}
users: {existingSecret: mine}
tls: {enabled: true, existingSecret: mine, serverName: cache.example.com, publicAuthority: true, clientSecret: client}
networkPolicy: {enabled: true}
openShift: true
writer:
  enabled: true
  replicaCount: 0
  database: {existingSecret: database}
  tables: [posts]
  clusterPort: cluster
  user: writer
  existingSecret: login
