{{/* The password and the certificates with which commands such as `hoard backup` reach the nodes. */}}

{{/* The line of `default` in users.acl, which overrides the password of `auth`. Returns JSON, empty without such a line:
`passwords`, those in plain text, and `isUsable`, which is true if a Job can be expected to log in and to have all rights. */}}
{{- define "hoard.defaultUser" -}}
{{- $user := dict }}
{{- with regexFind "(?m)^[ \t]*user[ \t]+default[ \t].*" .Values.users.acl }}
  {{- $rules := regexFindAll "\\S+" . -1 }}
  {{- $passwords := list }}
  {{- range $rules }}
    {{- if hasPrefix ">" . }}{{ $passwords = append $passwords (trimPrefix ">" .) }}
    {{- else if hasPrefix "<" . }}{{ $passwords = without $passwords (trimPrefix "<" .) }}
    {{- else if has (lower .) (list "reset" "resetpass" "nopass") }}{{ $passwords = list }}
    {{- end }}
  {{- end }}
  {{- $hasLogin := and (has "on" $rules) (or $passwords (has "nopass" $rules) (has "#********" $rules)) }}
  {{- $hasRights := and (regexMatch `\s(\+@all|allcommands)` .) (regexMatch `\s(~\*|allkeys)` .) (not (regexMatch `\s-` .)) }}
  {{- $user = dict "passwords" $passwords "isUsable" (and $hasLogin $hasRights) }}
{{- end }}
{{- toJson $user }}
{{- end }}

{{/* The password of `default` in users.acl, unless that of `auth` is known to work. During a change, the first is the old one. */}}
{{- define "hoard.aclPassword" -}}
{{- $passwords := (include "hoard.defaultUser" . | fromJson).passwords }}
{{- if and $passwords (not (has .Values.auth.password $passwords)) }}{{ first $passwords }}{{ end }}
{{- end }}

{{/* The key of a Secret with the password that clients of `default` need. */}}
{{- define "hoard.loginRef" -}}
{{- if include "hoard.aclPassword" . -}}
{name: {{ print (include "hoard.name" .) "-users" | quote }}, key: password}
{{- else }}{{ include "hoard.passwordRef" . }}
{{- end }}
{{- end }}

{{/* The variables of extraEnv by name, as JSON. */}}
{{- define "hoard.extraEnv" -}}
{{- $env := dict }}
{{- range .Values.extraEnv }}{{ $_ := set $env .name (.value | default .valueFrom) }}{{ end }}
{{- toJson $env }}
{{- end }}

{{/* The Secret with the client certificate; empty if none is needed. */}}
{{- define "hoard.clientSecret" -}}
{{- $env := include "hoard.extraEnv" . | fromJson }}
{{- $isOptional := eq (toString $env.HOARD_TLS_AUTH_CLIENTS | lower) "optional" }}
{{- if .Values.tls.clientSecret }}{{ .Values.tls.clientSecret }}
{{- else if and .Values.tls.enabled (or $env.HOARD_TLS_CLIENT_CA $env.HOARD_TLS_CLIENT_CA_DIR) (not $isOptional) }}
  {{- include "hoard.tlsSecret" . }}
{{- end }}
{{- end }}

{{- define "hoard.clientCertificateEnv" -}}
- {name: HOARD_CERT, value: /etc/hoard-client/tls.crt}
- {name: HOARD_KEY, value: /etc/hoard-client/tls.key}
{{- end }}

{{- define "hoard.serverName" -}}
{{ .Values.tls.serverName | default (include "hoard.host" .) }}
{{- end }}

{{/* Commands reach the members by IP addresses, which the certificate lacks. */}}
{{- define "hoard.commandTlsEnv" -}}
- {name: HOARD_SNI, value: {{ include "hoard.serverName" . | quote }}}
{{- if not .Values.tls.publicAuthority }}
- {name: HOARD_CACERT, value: /etc/hoard-tls/ca.crt}
{{- end }}
{{- end }}
