{{- if include "callboard.enabled" . }}
{{- $name := include "callboard.name" . }}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}-server
  namespace: {{ .Release.Namespace }}
  labels: {{ include "callboard.labels" . }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{ include "callboard.labels" . }}
{{- end }}
