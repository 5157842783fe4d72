# The servers find each other by this name, before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-server
  namespace: {{ .Release.Namespace }}
  labels: {{ include "callboard.labels" . }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{ include "callboard.labels" . }}
  ports:
    - {name: https, port: 8501}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}
  namespace: {{ .Release.Namespace }}
  labels: {{ include "callboard.labels" . }}
  annotations: {{ toJson .Values.service.annotations }}
spec:
  type: {{ .Values.service.type }}
  {{- with .Values.service.clusterIP }}
  clusterIP: {{ quote . }}
  {{- end }}
  selector: {{ include "callboard.labels" . }}
  ports:
    - {name: https, port: 8501}
    - {name: dns, port: 53, targetPort: 8600, protocol: UDP}
    - {name: dns-tcp, port: 53, targetPort: 8600, protocol: TCP}
