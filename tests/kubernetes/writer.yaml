# The options of the writer that create objects, in addition to everything.yaml.
writer:
  enabled: true
  replicaCount: 2
  database: {url: "postgres://app:$(POD_IP)%40@db.invalid/app\n", key: "1"}
  tables: [posts, "a, $(POD_IP)", "-b"]
  outbox: name = "cache"
  extraEnv: [{name: PGAPPNAME, value: writer}]
  extraVolumes: [{name: authorities, configMap: {name: authorities}}]
  extraVolumeMounts: [{name: authorities, mountPath: /etc/authorities}]
  podLabels: {app.kubernetes.io/component: node}
  podAnnotations: {note: "a: b"}
