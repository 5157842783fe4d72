{{- define "callboard.labels" -}}
{"app.kubernetes.io/name": "callboard", "app.kubernetes.io/instance": {{ quote .Release.Name }}}
{{- end }}

{{- define "callboard.name" -}}
{{ .Values.fullnameOverride | default .Release.Name }}
{{- end }}

{{- /*
`helm upgrade --reuse-values` from an earlier chart has none of the values that were added since. So each template that reads
one of them has a default of its own.
*/}}

{{- /* Not empty unless the chart is switched off. */}}
{{- define "callboard.enabled" -}}
{{ if ne (toString .Values.enabled) "false" }}true{{ end }}
{{- end }}

{{- define "callboard.podSecurityContext" -}}
{{- with .Values.podSecurityContext }}
{{- toJson . }}
{{- else -}}
{runAsNonRoot: true, runAsUser: 65532, runAsGroup: 65532, fsGroup: 65532, fsGroupChangePolicy: OnRootMismatch, seccompProfile: {type: RuntimeDefault}}
{{- end }}
{{- end }}

{{- /* The settings of scheduled snapshots, as a configuration file. A schedule in `config` stays as it is. */}}
{{- define "callboard.snapshots" -}}
{{- $snapshots := .Values.snapshots | default dict }}
{{- if dig "snapshots" "directory" "" (.Values.config | default dict) -}}
{}
{{- else if $snapshots.enabled }}
{{- $settings := dict "directory" ($snapshots.directory | default "/var/lib/callboard/snapshots") }}
{{- $_ := set $settings "interval" ($snapshots.interval | default "1h") }}
{{- $_ := set $settings "retain" (dig "retain" 6 $snapshots) }}
{{- dict "snapshots" $settings | toJson }}
{{- else -}}
{"snapshots": {"directory": ""}}
{{- end }}
{{- end }}
