{{/* Compares the values with the running cluster, and fails for changes that are not safe or would be ignored.

`lookup` returns nothing in `helm template`, so nothing is compared there. Each check gets one dict:

  root, name, kubectl  the context of the chart, the name of the StatefulSet, and the command with its namespace
  set                  the running StatefulSet; empty after `kubectl delete --cascade=orphan`
  count, isChanging    the number of its pods, and true while it adds, removes or replaces some
  old, new             the running pod and the rendered one; oldEnv and newEnv have their variables by name
  refused, unconfirmed the messages so far. The value `confirm` accepts the second kind.
*/}}
{{- define "hoard.checkChanges" -}}
{{- $name := include "hoard.name" . }}
{{- $check := dict "root" . "name" $name "kubectl" (print "kubectl -n " .Release.Namespace) "refused" list "unconfirmed" list }}
{{- $selector := include "hoard.nodeLabels" . | fromYaml }}
{{- $set := dict }}
{{- /* Even an empty list has a kind. Only without a connection is the result empty. */}}
{{- $sets := lookup "apps/v1" "StatefulSet" .Release.Namespace "" }}
{{- range $sets.items }}
  {{- if deepEqual .spec.selector.matchLabels $selector }}{{ $set = . }}{{ end }}
{{- end }}
{{- $pods := list }}
{{- if not $set }}
  {{- range (lookup "v1" "Pod" .Release.Namespace "").items }}
    {{- $labels := pick (.metadata.labels | default dict) "app.kubernetes.io/name" "app.kubernetes.io/instance" "app.kubernetes.io/component" }}
    {{- if and (deepEqual $labels $selector) (not .metadata.deletionTimestamp) }}{{ $pods = append $pods . }}{{ end }}
  {{- end }}
{{- end }}

{{- if or $set $pods }}
  {{- $old := dig "spec" "template" (first $pods) $set }}
  {{- $new := include "hoard.pod" . | fromYaml }}
  {{- $count := dig "spec" "replicas" (len $pods) $set | int }}
  {{- $isChanging := or (ne (dig "status" "replicas" 0 $set | int) $count) (ne (dig "status" "updatedReplicas" 0 $set | int) $count) }}
  {{- range $key, $value := dict "set" $set "count" $count "isChanging" $isChanging "old" $old "new" $new }}
    {{- $_ := set $check $key $value }}
  {{- end }}
  {{- range $key, $pod := dict "oldEnv" $old "newEnv" $new }}
    {{- $env := dict }}
    {{- range $pod.spec.containers }}
      {{- if eq .name "hoard" }}
        {{- range .env }}{{ $_ := set $env .name (.value | default .valueFrom) }}{{ end }}
      {{- end }}
    {{- end }}
    {{- $_ := set $check $key $env }}
  {{- end }}

  {{- $oldName := dig "metadata" "name" ($old.metadata.generateName | default "" | trimSuffix "-") $set }}
  {{- if ne $oldName $name }}
    {{- include "hoard.refuse" (list $check (printf "The name would change from %s to %s, which replaces the cluster by an empty one. Set fullnameOverride=%s." $oldName $name $oldName)) }}
  {{- else }}
    {{- include "hoard.checkNodes" $check }}
    {{- include "hoard.checkVolumes" $check }}
    {{- include "hoard.checkSettings" $check }}
    {{- include "hoard.checkClusterName" $check }}
    {{- include "hoard.checkSecrets" $check }}
  {{- end }}
{{- else if and (not .Values.maxmemoryPolicy) (or (not $sets) .Release.IsUpgrade) }}
  {{- include "hoard.refuse" (list $check "maxmemoryPolicy is not set, and the chart cannot see the policy of a running cluster, as with `helm template`. Set maxmemoryPolicy=noeviction to keep all keys, or maxmemoryPolicy=allkeys-lru for a cache. That was the default up to release 0.1.5.") }}
{{- end }}

{{- $messages := $check.refused }}
{{- if and $check.unconfirmed (ne (int .Values.confirm) .Release.Revision) }}
  {{- $messages = append (concat $messages $check.unconfirmed) (printf "To confirm, repeat this command with --set confirm=%d." .Release.Revision) }}
{{- end }}
{{- with $messages }}
  {{- printf "nothing was changed.\n\n%s" (join "\n\n" .) | fail }}
{{- end }}
{{- end }}

{{/* These two take a list: the dict of the checks, and a message. */}}
{{- define "hoard.refuse" -}}
{{- $_ := set (first .) "refused" (append (first .).refused (last .)) }}
{{- end }}

{{- define "hoard.askToConfirm" -}}
{{- $_ := set (first .) "unconfirmed" (append (first .).unconfirmed (last .)) }}
{{- end }}

{{- define "hoard.checkNodes" -}}
{{- $values := .root.Values }}
{{- $count := int $values.replicaCount }}
{{- $replacesPods := ne (dig "metadata" "annotations" "checksum/pod" "" .set) (include "hoard.pod" .root | sha256sum) }}
{{- /* The hook does not cover this: a cluster is ready again when it has removed the missing node. */}}
{{- $ready := dig "status" "readyReplicas" 0 .set | int }}
{{- if and .set (lt $ready .count) (or $replacesPods (lt $count .count)) }}
  {{- include "hoard.askToConfirm" (list . (printf "Only %d of %d pods are ready, and this may stop another one. Wait for them, unless this upgrade is the repair." $ready .count)) }}
{{- end }}
{{- if ge $count .count }}
  {{- if and (eq $count 1) $replacesPods (not .oldEnv.HOARD_DATA_DIR) }}
    {{- include "hoard.askToConfirm" (list . "This restarts the only node, which has no volume: all keys are lost. To keep them, first upgrade with replicaCount=3.") }}
  {{- end }}
{{- else if lt $count 3 }}
  {{- include "hoard.refuse" (list . (printf "replicaCount cannot fall below %d: a pod that starts waits for the first ones. %s" (min 3 .count) (include "hoard.stepsToReplace" .))) }}
{{- else if lt $count (sub .count 1) }}
  {{- include "hoard.refuse" (list . (printf "replicaCount would fall from %d to %d, and a partition could lose its majority. Remove one node in each upgrade: first set replicaCount=%d." .count $count (sub .count 1))) }}
{{- else if $replacesPods }}
  {{- include "hoard.refuse" (list . (printf "This removes a node and restarts the others, so two would stop at once. First upgrade with replicaCount=%d, and then change only replicaCount." .count)) }}
{{- else if .isChanging }}
  {{- include "hoard.refuse" (list . (print "No node can be removed yet. " (include "hoard.stepsToWait" .))) }}
{{- end }}
{{- end }}

{{- define "hoard.checkVolumes" -}}
{{- $new := .root.Values.persistence }}
{{- $class := include "hoard.storageClass" .root }}
{{- $orphan := printf "%s delete statefulset %s --cascade=orphan" .kubectl .name }}
{{- if not .oldEnv.HOARD_DATA_DIR }}
  {{- if and $new.enabled .set (eq .count 1) }}
    {{- include "hoard.refuse" (list . "The only node would lose its keys when it gets a volume. First upgrade with replicaCount=3 and persistence.enabled=false.") }}
  {{- else if and $new.enabled .set }}
    {{- include "hoard.refuse" (list . (printf "Kubernetes cannot add volumes to a StatefulSet. Delete it without its pods:\n\n  %s\n\nThen repeat this command without --wait, and follow the steps that it prints." $orphan)) }}
  {{- end }}
{{- else if not $new.enabled }}
  {{- include "hoard.refuse" (list . (print "persistence.enabled cannot be turned off: the cluster refuses nodes without a volume. " (include "hoard.stepsToReplace" .))) }}
{{- else }}
  {{- /* Without a StatefulSet, the new template is accepted, but applies only to new claims. */}}
  {{- $claim := lookup "v1" "PersistentVolumeClaim" .root.Release.Namespace (printf "data-%s-0" .name) }}
  {{- $old := (dig "spec" "volumeClaimTemplates" (list $claim) .set | first).spec }}
  {{- $size := $old.resources.requests.storage }}
  {{- $growth := sub (include "hoard.mebibytes" $new.size) (include "hoard.mebibytes" $size) }}
  {{- if and (ne ($old.storageClassName | default "") $class) (or .set $class) }}
    {{- include "hoard.refuse" (list . (print "persistence.storageClass of existing volumes cannot change. " (include "hoard.stepsToReplace" .))) }}
  {{- else if and (lt $growth 0) .set }}
    {{- include "hoard.refuse" (list . (printf "persistence.size cannot fall below %s: volumes do not shrink. %s" $size (include "hoard.stepsToReplace" .))) }}
  {{- else if gt $growth 0 }}
    {{- $patch := dict "spec" (dict "resources" (dict "requests" (dict "storage" $new.size))) | toJson }}
    {{- $expand := printf "for n in $(seq 0 %d); do %s patch pvc data-%s-$n --patch '%s'; done" (sub .count 1) .kubectl .name $patch }}
    {{- include "hoard.refuse" (list . (printf "A StatefulSet does not expand its volumes of %s. Expand the claims, and delete it without its pods:\n\n  %s\n  %s --ignore-not-found\n\nThen repeat this command." $size $expand $orphan)) }}
  {{- end }}
{{- end }}
{{- end }}

{{- define "hoard.checkSettings" -}}
{{- $values := .root.Values }}
{{- $hoard := printf "%s exec %s-0 -- hoard" .kubectl .name }}
{{- $fixed := dict "HOARD_STANDALONE" "standalone" }}
{{- range list "HOARD_ANY_KEY_DATABASE_0" "HOARD_VIRTUAL_NODES" "HOARD_REPLACE_AFTER" "HOARD_MAX_VALUE" }}
  {{- $_ := set $fixed . (print . " in extraEnv") }}
{{- end }}
{{- range $variable, $value := $fixed }}
  {{- if not (deepEqual (get $.oldEnv $variable) (get $.newEnv $variable)) }}
    {{- include "hoard.refuse" (list $ (printf "%s cannot change: a cluster keeps the setting of its creation (%v). %s" $value (get $.oldEnv $variable | default "the default") (include "hoard.stepsToReplace" $))) }}
  {{- end }}
{{- end }}
{{- if and $values.restore.from .set (ne $values.restore.from (dig "metadata" "annotations" "scatterhoard/restored-from" "" .set)) }}
  {{- include "hoard.refuse" (list . "restore.from applies only to `helm install`. Remove it, or install another release with it.") }}
{{- end }}

{{- if and .oldEnv.HOARD_FSYNC .newEnv.HOARD_FSYNC (ne .oldEnv.HOARD_FSYNC .newEnv.HOARD_FSYNC) }}
  {{- include "hoard.askToConfirm" (list . (printf "Only pods that have run 0.1.6 apply a new persistence.mode. To be sure of it, first run:\n\n  %s persistence %s" $hoard .newEnv.HOARD_FSYNC)) }}
{{- end }}
{{- if not (deepEqual (pick .oldEnv "HOARD_REPLICAS" "HOARD_MIN_REPLICAS") (pick .newEnv "HOARD_REPLICAS" "HOARD_MIN_REPLICAS")) }}
  {{- $isFewer := lt (int .newEnv.HOARD_REPLICAS) (int .oldEnv.HOARD_REPLICAS) }}
  {{- $command := printf "%s replicas %s --min %s%s" $hoard .newEnv.HOARD_REPLICAS .newEnv.HOARD_MIN_REPLICAS (ternary " --yes" "" $isFewer) }}
  {{- include "hoard.askToConfirm" (list . (printf "A running cluster ignores cluster.replicas and cluster.minReplicas. First run%s:\n\n  %s" (ternary " this command, which deletes replicas" "" $isFewer) $command)) }}
{{- end }}
{{- if not (deepEqual .oldEnv.HOARD_LOST_MAJORITY .newEnv.HOARD_LOST_MAJORITY) }}
  {{- include "hoard.askToConfirm" (list . (printf "A running cluster ignores cluster.lostMajority. First send with a Redis client:\n\n  CONFIG SET lost-majority %v" (.newEnv.HOARD_LOST_MAJORITY | default "wait"))) }}
{{- end }}
{{- include "hoard.checkDatabases" . }}
{{- if not (deepEqual .oldEnv.HOARD_PARTITIONS .newEnv.HOARD_PARTITIONS) }}
  {{- include "hoard.askToConfirm" (list . (printf "A running cluster ignores HOARD_PARTITIONS. First run:\n\n  %s partitions %v" $hoard (.newEnv.HOARD_PARTITIONS | default "auto"))) }}
{{- end }}
{{- if ne (dig "annotations" "checksum/users" "" .old.metadata) (dig "annotations" "checksum/users" "" .new.metadata) }}
  {{- $command := .newEnv.HOARD_ACL_FILE | empty | ternary "ACL DELUSER for each user" "ACL LOAD" }}
  {{- include "hoard.askToConfirm" (list . (printf "Pods apply edited users only if their volume has a record of the earlier ones. When this upgrade has replaced all pods, send %s with a Redis client." $command)) }}
{{- end }}

{{- if lt (trimSuffix "mb" .newEnv.HOARD_MAXMEMORY | int) (trimSuffix "mb" .oldEnv.HOARD_MAXMEMORY | int) }}
  {{- include "hoard.askToConfirm" (list . (printf "maxmemory would fall from %s to %s. A node with more data evicts keys, or cannot load its replicas. First check the memory in use:\n\n  %s top --once" .oldEnv.HOARD_MAXMEMORY .newEnv.HOARD_MAXMEMORY $hoard)) }}
{{- end }}
{{- include "hoard.checkCompression" . }}
{{- include "hoard.checkPolicy" . }}
{{- if and (not .oldEnv.HOARD_TLS) (eq (toString .newEnv.HOARD_TLS) "required") }}
  {{- include "hoard.askToConfirm" (list . "Required TLS locks out the present clients. To avoid that, set tls.mode=optional until all of them use TLS.") }}
{{- end }}
{{- end }}

{{- define "hoard.checkClusterName" -}}
{{- $names := list }}
{{- range list .oldEnv.HOARD_CLUSTER_NAME .newEnv.HOARD_CLUSTER_NAME | compact }}
  {{- $names = append $names (toString . | replace "$(HOARD_POD_NAMESPACE)" $.root.Release.Namespace) }}
{{- end }}
{{- if gt (uniq $names | len) 1 }}
  {{- include "hoard.refuse" (list . (printf "cluster.name would change from %s, so new pods and running ones would reject each other. First upgrade with cluster.name=\"\", and wait until all pods are replaced." (join " to " $names))) }}
{{- end }}
{{- end }}

{{- define "hoard.checkDatabases" -}}
{{- $divides := .newEnv.HOARD_DIVIDE_PLAIN_MULTI | default "no" }}
{{- if not (deepEqual .oldEnv.HOARD_SHARDED_DATABASE .newEnv.HOARD_SHARDED_DATABASE) }}
  {{- if .oldEnv.HOARD_SHARDED_DATABASE }}
    {{- include "hoard.refuse" (list . (printf "cluster.shardedDatabase cannot change: the sharded database keeps the number %v." .oldEnv.HOARD_SHARDED_DATABASE)) }}
  {{- else }}
    {{- include "hoard.askToConfirm" (list . (printf "A running cluster ignores cluster.shardedDatabase. First run:\n\n  %s exec %s-0 -- hoard shard %v --divide-plain-multi %v" .kubectl .name .newEnv.HOARD_SHARDED_DATABASE $divides)) }}
  {{- end }}
{{- else if not (deepEqual (.oldEnv.HOARD_DIVIDE_PLAIN_MULTI | default "no") $divides) }}
  {{- include "hoard.askToConfirm" (list . (printf "A running cluster ignores cluster.dividePlainMulti. First send with a Redis client:\n\n  CONFIG SET divide-plain-multi %v" $divides)) }}
{{- end }}
{{- $protected := .newEnv.HOARD_NOEVICTION_DATABASES | default "none" | toString }}
{{- $removed := .oldEnv.HOARD_NOEVICTION_DATABASES | default "" | toString | splitList "," | compact }}
{{- range splitList "," $protected }}{{ $removed = without $removed . }}{{ end }}
{{- if $removed }}
  {{- include "hoard.askToConfirm" (list . (printf "A running cluster keeps protecting the databases that are removed from cluster.noevictionDatabases. When this upgrade has replaced all pods, send with a Redis client:\n\n  CONFIG SET noeviction-databases %s" $protected)) }}
{{- end }}
{{- end }}

{{- define "hoard.checkSecrets" -}}
{{- $values := .root.Values }}
{{- $namespace := .root.Release.Namespace }}
{{- range $value := list "auth" "peers" "users" }}
  {{- with (get $values $value).existingSecret }}
    {{- $secret := lookup "v1" "Secret" $namespace . }}
    {{- $generated := print $.name (eq $value "auth" | ternary "" (print "-" $value)) }}
    {{- if not $secret }}
      {{- include "hoard.refuse" (list $ (printf "%s.existingSecret names the Secret %s, which does not exist, so a replaced pod would not start. Create it first." $value .)) }}
    {{- else if and (eq . $generated) (hasKey ($secret.metadata.labels | default dict) "helm.sh/chart") }}
      {{- include "hoard.refuse" (list $ (printf "%s.existingSecret names the Secret of the chart, which Helm would then delete. Copy it to another name, and set that one." $value)) }}
    {{- end }}
  {{- end }}
{{- end }}
{{- with $values.tls.clientSecret }}
  {{- if not (lookup "v1" "Secret" $namespace .) }}
    {{- include "hoard.refuse" (list $ (printf "tls.clientSecret names the Secret %s, which does not exist, so a replaced pod would not start. Create it first." .)) }}
  {{- end }}
{{- end }}

{{- $password := .newEnv.HOARD_REQUIREPASS }}
{{- if ne (empty $password) (empty .oldEnv.HOARD_REQUIREPASS) }}
  {{- $effect := empty $password | ternary "everyone who reaches a pod can read and change all keys, and clients that send a password get an error" "clients without the password are locked out" }}
  {{- include "hoard.askToConfirm" (list . (printf "With this change of auth.enabled, %s." $effect)) }}
{{- else if and $password (deepEqual $password .oldEnv.HOARD_REQUIREPASS) (not $values.auth.existingSecret) (not $values.auth.password) }}
  {{- if not (lookup "v1" "Secret" $namespace .name) }}
    {{- include "hoard.refuse" (list . (printf "The Secret %s was deleted, and a new password would lock out the clients. Create it again from `helm get manifest`, or set auth.password." .name)) }}
  {{- end }}
{{- end }}

{{- /* For each pod, the secret that it uses, and then the one that it also accepts. */}}
{{- $secrets := dict }}
{{- range $age, $pod := pick . "old" "new" }}
  {{- range $pod.spec.volumes }}
    {{- if eq .name "secret" }}
      {{- $stored := lookup "v1" "Secret" $namespace .secret.secretName }}
      {{- $found := list }}
      {{- range .secret.items }}{{ $found = append $found (dig "data" .key "" $stored | b64dec | trim) }}{{ end }}
      {{- $_ := set $secrets $age $found }}
    {{- end }}
  {{- end }}
{{- end }}
{{- $print := printf "%s exec %s-0 -- cat /etc/hoard/peers" .kubectl .name }}
{{- if not (first $secrets.old) }}
  {{- include "hoard.refuse" (list . (printf "The Secret with the secret of the running nodes was deleted. Create it again from `helm get manifest`, or from the output of:\n\n  %s" $print)) }}
{{- else if or (has "" $secrets.new) (not (has (first $secrets.old) $secrets.new)) (not (has (first $secrets.new) $secrets.old)) }}
  {{- include "hoard.refuse" (list . (printf "With these values of `peers`, new pods and running ones would reject each other. Put the present secret into the key `old` of peers.existingSecret, and another one into `new`. Then upgrade three times, and wait for the pods each time:\n\n  peers.key=old,peers.otherKey=new\n  peers.key=new,peers.otherKey=old\n  peers.key=new,peers.otherKey=\n\nTo print the present secret: %s" $print)) }}
{{- else if and .isChanging (not (deepEqual $secrets.old $secrets.new)) }}
  {{- include "hoard.refuse" (list . (print "The values of `peers` cannot change yet. " (include "hoard.stepsToWait" .))) }}
{{- end }}
{{- end }}

{{- define "hoard.stepsToReplace" -}}
Keep the present value, or make a backup, and install another release with the new value and restore.from.
{{- end }}

{{- define "hoard.stepsToWait" -}}
Pods are being added, removed or replaced. Repeat this command when `{{ .kubectl }} rollout status statefulset/{{ .name }}` has ended, and no pod is terminating.
{{- end }}

{{- define "hoard.checkCompression" -}}
{{- $strengths := dict "no" 0 "zstd" 1 "dictionary" 2 }}
{{- $old := .oldEnv.HOARD_COMPRESSION | default "no" | toString }}
{{- $new := .newEnv.HOARD_COMPRESSION | default "no" | toString }}
{{- if lt (get $strengths $new | int) (get $strengths $old | int) }}
  {{- include "hoard.askToConfirm" (list . (printf "compression would fall from %s to %s, so the same keys need more memory. A node with too little evicts keys, or cannot load its replicas. First compare the plain sizes with maxmemory:\n\n  %s exec %s-0 -- hoard compression" $old $new .kubectl .name)) }}
{{- end }}
{{- end }}

{{- define "hoard.checkPolicy" -}}
{{- $old := .oldEnv.HOARD_MAXMEMORY_POLICY }}
{{- $new := .root.Values.maxmemoryPolicy }}
{{- $evicts := dict "noeviction" 0 "volatile" 1 "allkeys" 2 }}
{{- if not $new }}
  {{- if ne $old "noeviction" }}
    {{- include "hoard.refuse" (list . (printf "maxmemoryPolicy is not set, and the cluster has %s. Set maxmemoryPolicy=%s to keep that, or maxmemoryPolicy=noeviction so that a full node rejects writes instead." $old $old)) }}
  {{- end }}
{{- else if gt (splitList "-" $new | first | get $evicts) (splitList "-" $old | first | get $evicts) }}
  {{- include "hoard.askToConfirm" (list . (printf "With maxmemoryPolicy=%s, a full node evicts keys that %s keeps." $new $old)) }}
{{- end }}
{{- end }}
