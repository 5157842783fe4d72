{{- define "callboard.labels" -}}
{"app.kubernetes.io/name": "callboard", "app.kubernetes.io/instance": {{ quote .Release.Name }}}
{{- end }}
