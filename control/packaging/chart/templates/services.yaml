{{- if include "callboard.enabled" . }}
{{- $name := include "callboard.name" . }}
# The servers find each other by this name, before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-server
  namespace: {{ .Release.Namespace }}
  labels: {{ merge (include "callboard.labels" . | fromJson) (dict "app.kubernetes.io/component" "server") | toJson }}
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
  name: {{ $name }}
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
    {{- /* The resolvers of earlier installations forward to this address. */}}
    {{- if eq .Values.service.type "ClusterIP" }}
    - {name: dns, port: 53, targetPort: 8600, protocol: UDP}
    - {name: dns-tcp, port: 53, targetPort: 8600, protocol: TCP}
    {{- end }}
---
{{- $dns := .Values.dnsService | default dict }}
# DNS needs no token, so it is not published together with the API.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-dns
  namespace: {{ .Release.Namespace }}
  labels: {{ include "callboard.labels" . }}
  annotations: {{ $dns.annotations | default dict | toJson }}
spec:
  type: {{ $dns.type | default "ClusterIP" }}
  {{- with $dns.clusterIP }}
  clusterIP: {{ quote . }}
  {{- end }}
  selector: {{ include "callboard.labels" . }}
  ports:
    - {name: dns, port: 53, targetPort: 8600, protocol: UDP}
    - {name: dns-tcp, port: 53, targetPort: 8600, protocol: TCP}
{{- end }}
