# Values for the chart of release 0.1.5. Together with no-cluster-name.yaml, they set each value that it added.
image: {repository: hoard, tag: "0.1.5"}
auth: {password: recorded}
cluster: {name: shop/carts}
writer: {enabled: true, database: {url: "mysql://app:recorded@db.invalid/app"}, tables: [posts]}
