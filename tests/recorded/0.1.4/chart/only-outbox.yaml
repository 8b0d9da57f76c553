# Values for the chart of release 0.1.4: a writer with its defaults, and the end of compression with `helm template`.
image: {repository: hoard, tag: "0.1.4"}
auth: {enabled: false}
compression: "no"
extraEnv: [{name: HOARD_COMPRESSION, value: "no"}]
writer: {enabled: true, database: {existingSecret: database}, outbox: name = "cache"}
