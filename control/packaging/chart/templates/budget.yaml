apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ .Release.Name }}-server
  namespace: {{ .Release.Namespace }}
  labels: {{ include "callboard.labels" . }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{ include "callboard.labels" . }}
