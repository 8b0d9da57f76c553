# Values for the chart of release 0.1.3 that turn its additions off.
image: {repository: hoard, tag: "0.1.3"}
useGlobal: false
global: {imageRegistry: mirror.test, imagePullSecrets: [first], defaultStorageClass: slow}
standalone: true
cluster: {noevictionDatabases: null, shardedDatabase: 15, dividePlainMulti: false}
# YAML reads it as false.
compression: no
auth: {password: recorded}
service: {type: ClusterIP}
openShift: false
