# Values for the chart of release 0.1.5: a cluster without a name.
image: {repository: hoard, tag: "0.1.5"}
auth: {password: recorded}
cluster: {name: ""}
