#!/bin/sh
# Fails unless the cluster at HOARD_HTTP can spare a pod. The time allows for the replacement of a removed node, and is
# below the default timeout of Helm.
hoard ready --wait 3m && exit
echo "Nothing was changed: the cluster is not ready, so it may not survive the stop of another pod."
echo "Repeat the upgrade when it is ready. If this upgrade is the repair, add --no-hooks."
exit 1
