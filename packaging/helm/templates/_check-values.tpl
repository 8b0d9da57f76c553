{{/* Fails for values that cannot work, as far as the schema cannot say why. */}}
{{- define "hoard.checkValues" -}}
{{- $values := .Values }}
{{- $errors := list }}

{{- if not $values.image.repository }}
  {{- $errors = append $errors "image.repository is not set. Build the Dockerfile of Scatterhoard, push the image to your registry, and add --set image.repository=registry.example.com/hoard." }}
{{- end }}

{{- /* The name of a CronJob has at most 52 characters. A truncated name could be that of another release. */}}
{{- $name := include "hoard.name" . }}
{{- if not (regexMatch "^[a-z]([-a-z0-9]{0,43}[a-z0-9])?$" $name) }}
  {{- $errors = append $errors (printf "The name %q must begin with a letter, and have at most 45 lowercase letters, digits and hyphens. Use another release name, or set fullnameOverride." $name) }}
{{- end }}

{{- $minimumMax := min $values.replicaCount $values.cluster.replicas }}
{{- if gt (int $values.cluster.minReplicas) $minimumMax }}
  {{- $errors = append $errors (printf "cluster.minReplicas is above replicaCount or cluster.replicas, so no write would be accepted. Raise these, or set cluster.minReplicas=%d." $minimumMax) }}
{{- end }}

{{- if and $values.cluster.shardedDatabase (not $values.standalone) }}
  {{- $errors = append $errors "cluster.shardedDatabase needs standalone=true: otherwise database 0 is the sharded one." }}
{{- end }}

{{- $maxmemory := include "hoard.maxmemory" . | int }}
{{- if lt $maxmemory 32 }}
  {{- $errors = append $errors "resources.limits.memory leaves too little for keys: the process itself needs 256Mi. Set at least 320Mi." }}
{{- end }}

{{- /* Helm merges these with the defaults. Up to 1.33, Kubernetes accepts a StatefulSet whose pods it then refuses. */}}
{{- $containers := dict "resources" $values.resources }}
{{- if or $values.backup.enabled $values.restore.from }}
  {{- $_ := set $containers "backup.resources" ($values.backup.resources | default dict) }}
{{- end }}
{{- if ($values.writer).enabled }}
  {{- $_ := set $containers "writer.resources" (include "hoard.writerResources" . | fromYaml) }}
{{- end }}
{{- range $path, $resources := $containers }}
  {{- range $kind, $request := $resources.requests }}
    {{- $limit := get ($resources.limits | default dict) $kind }}
    {{- if and $request $limit (gt (include "hoard.number" $request | float64) (include "hoard.number" $limit | float64)) }}
      {{- $errors = append $errors (printf "%s.requests.%s (%v) is above its limit (%v), so Kubernetes would create no pod. Lower it, or raise %s.limits.%s." $path $kind $request $limit $path $kind) }}
    {{- end }}
  {{- end }}
{{- end }}

{{- $sizeMin := add (mul 3 $maxmemory) 1024 }}
{{- if and $values.persistence.enabled (lt (include "hoard.mebibytes" $values.persistence.size | int) $sizeMin) }}
  {{- $errors = append $errors (printf "persistence.size is too small for resources.limits.memory=%s: a full disk rejects writes. Set at least %dGi." $values.resources.limits.memory (div (add $sizeMin 1023) 1024)) }}
{{- end }}

{{- if and $values.auth.password $values.auth.existingSecret }}
  {{- $errors = append $errors "auth.password and auth.existingSecret are both set. Remove one." }}
{{- end }}
{{- if and (or $values.auth.password $values.auth.existingSecret) (not (include "hoard.passwordRef" .)) }}
  {{- $errors = append $errors "auth.password and auth.existingSecret have no effect with auth.enabled=false. Remove them, or set it to true." }}
{{- end }}
{{- if and $values.users.acl $values.users.existingSecret }}
  {{- $errors = append $errors "users.acl and users.existingSecret are both set. Remove one." }}
{{- end }}
{{- if and $values.peers.otherKey (not $values.peers.existingSecret) }}
  {{- $errors = append $errors "peers.otherKey needs peers.existingSecret, a Secret with both keys." }}
{{- end }}

{{- $sources := list $values.tls.existingSecret $values.tls.certManager.enabled | compact | len }}
{{- if and $values.tls.enabled (ne $sources 1) }}
  {{- $errors = append $errors "tls.enabled needs one source of the certificate. Set either tls.existingSecret or tls.certManager.enabled=true." }}
{{- else if and (or $sources $values.tls.clientSecret) (not $values.tls.enabled) }}
  {{- $errors = append $errors "tls.existingSecret, tls.clientSecret and tls.certManager.enabled have no effect without tls.enabled=true. Set it, or remove them." }}
{{- end }}

{{- if and (or $values.backup.enabled $values.restore.from) (not $values.backup.existingClaim) }}
  {{- $errors = append $errors "backup.enabled and restore.from need backup.existingClaim. Create a PersistentVolumeClaim for the backups, and set its name." }}
{{- end }}
{{- if ne (empty $values.backup.user) (empty $values.backup.existingSecret) }}
  {{- $errors = append $errors "backup.user and backup.existingSecret, which has its password, need each other. Set both, or neither." }}
{{- end }}

{{- if and $values.networkPolicy.enabled $values.metrics.serviceMonitor.enabled (not $values.networkPolicy.httpFrom) }}
  {{- $errors = append $errors "The NetworkPolicy would block Prometheus. Select its pods in networkPolicy.httpFrom." }}
{{- end }}

{{- /* The ports, the data folder and the password are reserved even if this release has no variable for them. */}}
{{- $reserved := list "HOARD_STANDALONE" "HOARD_LISTEN" "HOARD_ANY_KEY" "HOARD_HTTP" "HOARD_PEER" "HOARD_DATA_DIR" "HOARD_FSYNC" "HOARD_REQUIREPASS" }}
{{- range include "hoard.env" . | fromYamlArray }}
  {{- $reserved = append $reserved .name }}
{{- end }}
{{- range $values.extraEnv }}
  {{- if has .name $reserved }}
    {{- $errors = append $errors (printf "extraEnv has %s, which the chart controls. Remove it; `helm show values` lists the values to use." .name) }}
  {{- end }}
{{- end }}

{{- $volumes := list }}
{{- range $values.extraVolumes }}
  {{- if has .name (concat $volumes (list "data" "secret" "tls" "client" "users")) }}
    {{- $errors = append $errors (printf "extraVolumes has the name %s, which is in use. Choose another one." .name) }}
  {{- end }}
  {{- $volumes = append $volumes .name }}
{{- end }}
{{- range $values.extraVolumeMounts }}
  {{- if not (has .name $volumes) }}
    {{- $errors = append $errors (printf "extraVolumeMounts has the name %s. Add this volume to extraVolumes." .name) }}
  {{- else if regexMatch "^(/var/lib/hoard(/data(/.*)?)?|/etc/hoard(-tls|-client|-users)?)$" (clean .mountPath) }}
    {{- $errors = append $errors (printf "extraVolumeMounts would hide the files of the node in %s. Choose another path." .mountPath) }}
  {{- end }}
{{- end }}

{{- if ($values.writer).enabled }}
  {{- $writer := $values.writer }}
  {{- if eq (empty ($writer.database).existingSecret) (empty ($writer.database).url) }}
    {{- $errors = append $errors "writer.enabled needs the URL of one database. Set either writer.database.existingSecret or writer.database.url." }}
  {{- end }}
  {{- if not (or $writer.tables $writer.outbox (toJson $writer.extraArgs | regexMatch `"--(allow|outbox|table)`)) }}
    {{- $errors = append $errors "The writer has nothing to do. Set writer.tables, writer.outbox, or both." }}
  {{- end }}
  {{- if and $writer.outbox (not (contains "=" (toString $writer.outbox))) }}
    {{- $errors = append $errors "writer.outbox is the text of a file, not its name. Use --set-file." }}
  {{- end }}
  {{- if ne (empty $writer.user) (empty $writer.existingSecret) }}
    {{- $errors = append $errors "writer.user and writer.existingSecret, which has its password, need each other. The Secret with the URL is writer.database.existingSecret." }}
  {{- end }}
  {{- if and $writer.clusterDatabase (eq (toString $writer.clusterPort) "cluster") }}
    {{- $errors = append $errors "writer.clusterDatabase needs writer.clusterPort=any-key." }}
  {{- end }}
  {{- range $own := include "hoard.writerEnv" . | fromYamlArray }}
    {{- range $writer.extraEnv }}
      {{- if eq .name $own.name }}
        {{- $errors = append $errors (printf "writer.extraEnv has %s, which the chart controls. Remove it." .name) }}
      {{- end }}
    {{- end }}
  {{- end }}
  {{- range $writer.extraVolumes }}
    {{- if has .name (list "tmp" "outbox" "tls" "client") }}
      {{- $errors = append $errors (printf "writer.extraVolumes has the name %s, which is in use. Choose another one." .name) }}
    {{- end }}
  {{- end }}
{{- end }}

{{- with $errors }}
  {{- printf "invalid values:\n\n- %s" (join "\n- " .) | fail }}
{{- end }}
{{- end }}
