apiVersion: v2
# Not `hoard`: the Services of examples/kubernetes/hoard.yaml select all pods with that name.
name: scatterhoard
description: A peer-to-peer cache cluster that speaks the Redis protocol
version: 0.1.7
appVersion: "0.1.7"
