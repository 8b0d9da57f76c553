{{/* Quantities of Kubernetes, and sizes in MiB, rounded down. */}}

{{/* Converts a quantity, such as 1.5Gi, 500m or 2, to a number. */}}
{{- define "hoard.number" -}}
{{- $units := dict "m" 1e-3 "" 1 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "P" 1e15 "E" 1e18 }}
{{- $binary := dict "Ki" 0x1p10 "Mi" 0x1p20 "Gi" 0x1p30 "Ti" 0x1p40 "Pi" 0x1p50 "Ei" 0x1p60 }}
{{- $unit := toString . | regexFind "[A-Za-z]*$" }}
{{- mulf (toString . | trimSuffix $unit) (get (merge $units $binary) $unit) }}
{{- end }}

{{- define "hoard.mebibytes" -}}
{{ divf (include "hoard.number" .) 1048576 | floor | int64 }}
{{- end }}

{{/* A process needs 1.8 times maxmemory, and 256 MiB. */}}
{{- define "hoard.maxmemory" -}}
{{ div (mul (sub (include "hoard.mebibytes" .Values.resources.limits.memory) 256) 10) 18 }}
{{- end }}

{{- define "hoard.maxmemoryPolicy" -}}
{{ .Values.maxmemoryPolicy | default "noeviction" }}
{{- end }}
