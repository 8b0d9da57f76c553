# Values for the chart of release 0.1.6 that turn its additions off.
image: {repository: hoard, tag: "0.1.6"}
auth: {password: recorded}
maxmemoryPolicy: noeviction
replicaReads: []
service: {trafficDistribution: ""}
