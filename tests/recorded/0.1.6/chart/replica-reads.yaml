# Values for the chart of release 0.1.6. Together with no-replica-reads.yaml, they set each value that it added.
image: {repository: hoard, tag: "0.1.6"}
auth: {password: recorded}
maxmemoryPolicy: allkeys-lru
replicaReads: [1, 15]
service: {trafficDistribution: PreferSameZone}
