{{- if include "callboard.enabled" . }}
{{- $name := include "callboard.name" . }}
{{- $monitor := .Values.serviceMonitor | default dict }}
{{- if $monitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $name }}-server
  namespace: {{ .Release.Namespace }}
  labels: {{ mergeOverwrite (include "callboard.labels" . | fromJson) ($monitor.labels | default dict) | toJson }}
spec:
  selector:
    matchLabels: {{ merge (include "callboard.labels" . | fromJson) (dict "app.kubernetes.io/component" "server") | toJson }}
  endpoints:
    - port: https
      scheme: https
      path: /metrics
      interval: {{ $monitor.interval | default "30s" | quote }}
      authorization:
        credentials: {name: {{ $monitor.tokenSecretName | default "callboard-metrics" | quote }}, key: token}
      tlsConfig:
        ca:
          secret: {name: {{ quote .Values.secretName }}, key: ca.pem}
        # Prometheus connects to a pod's address. This name is in every certificate of `callboard init`.
        serverName: localhost
      # The shipped alerts select this job.
      relabelings:
        - {action: replace, targetLabel: job, replacement: callboard}
{{- end }}
{{- end }}
