{{/* Sizes in MiB, rounded down. */}}

{{/* Converts a quantity of Kubernetes, such as 1.5Gi or 500M. */}}
{{- define "hoard.mebibytes" -}}
{{- $units := dict "" 1 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "Ki" 1024 "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776 }}
{{- divf (mulf (regexFind "^[0-9.]+" .) (get $units (regexFind "[A-Za-z]*$" .))) 1048576 | floor | int64 }}
{{- end }}

{{/* A process needs 1.8 times maxmemory, and 256 MiB. */}}
{{- define "hoard.maxmemory" -}}
{{ div (mul (sub (include "hoard.mebibytes" .Values.resources.limits.memory) 256) 10) 18 }}
{{- end }}
