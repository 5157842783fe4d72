{{- $edge := .Values.edge | default dict }}
{{- if and (include "callboard.enabled" .) $edge.enabled }}
{{- if not $edge.image }}
{{- fail "the values of the edge have no defaults; upgrade with --reset-then-reuse-values instead of --reuse-values" }}
{{- end }}
{{- if not (or $edge.routes $edge.extraPorts) }}
{{- fail "set edge.routes, or edge.extraPorts for the listeners of an ingress-gateway entry" }}
{{- end }}
{{- $name := include "callboard.name" . }}
{{- $labels := dict "app.kubernetes.io/name" "callboard-edge" "app.kubernetes.io/instance" .Release.Name }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}-edge
  namespace: {{ .Release.Namespace }}
  labels: {{ toJson $labels }}
  annotations: {consul.hashicorp.com/service-name: {{ quote $edge.name }}}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}-edge
  namespace: {{ .Release.Namespace }}
  labels: {{ toJson $labels }}
spec:
  replicas: {{ $edge.replicas }}
  selector:
    matchLabels: {{ toJson $labels }}
  template:
    metadata:
      labels: {{ merge (deepCopy $labels) $edge.podLabels | toJson }}
      annotations: {{ toJson $edge.podAnnotations }}
    spec:
      serviceAccountName: {{ $name }}-edge
      enableServiceLinks: false
      # The settle time and the drain.
      terminationGracePeriodSeconds: 45
      nodeSelector: {{ toJson $edge.nodeSelector }}
      tolerations: {{ toJson $edge.tolerations }}
      {{- with .Values.image.pullSecrets }}
      imagePullSecrets:
        {{- range . }}
        - name: {{ quote . }}
        {{- end }}
      {{- end }}
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{ toJson $labels }}
      {{- /* The pod has the ports of its Service, because redirects and X-Forwarded-Port name them. */}}
      {{- $security := include "callboard.podSecurityContext" . | fromYaml }}
      {{- $lowPorts := dict "name" "net.ipv4.ip_unprivileged_port_start" "value" "0" }}
      securityContext: {{ set $security "sysctls" (list $lowPorts) | toJson }}
      containers:
        - name: edge
          image: "{{ $edge.image.repository }}:{{ $edge.image.tag | default .Values.image.tag | default .Chart.AppVersion }}"
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args:
            - edge
            - --pod
            # A new pod is not ready before its login has worked, so it cannot replace one that serves.
            - --mesh
            - --service={{ $edge.name }}
            - --control=https://{{ $name }}-server.{{ .Release.Namespace }}.svc:8501
            # Nodes and load balancers need a moment to stop sending connections.
            - --settle=10s
            {{- if $edge.tlsSecrets }}
            - --cert-dir=/etc/certs
            {{- end }}
            {{- range $edge.routes }}
            - {{ printf "--route=%s" . | quote }}
            {{- end }}
            {{- range $edge.extraArgs }}
            - {{ quote . }}
            {{- end }}
          readinessProbe: {httpGet: {port: 9102, path: /ready}, periodSeconds: 2}
          livenessProbe: {httpGet: {port: 9102, path: /live}, timeoutSeconds: 5, failureThreshold: 6}
          resources: {{ toJson $edge.resources }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: ca, mountPath: /etc/callboard, readOnly: true}
            - {name: cache, mountPath: /var/cache/callboard-sidecar}
            {{- range $number, $secret := $edge.tlsSecrets }}
            - {name: tls-{{ $number }}, mountPath: /etc/certs/{{ $secret }}, readOnly: true}
            {{- end }}
      volumes:
        # The edge faces the outside, so it gets none of the Secret's keys and tokens.
        - {name: ca, secret: {secretName: {{ quote .Values.secretName }}, items: [{key: ca.pem, path: ca.pem}]}}
        - {name: cache, emptyDir: {}}
        {{- range $number, $secret := $edge.tlsSecrets }}
        - {name: tls-{{ $number }}, secret: {secretName: {{ quote $secret }}}}
        {{- end }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}-edge
  namespace: {{ .Release.Namespace }}
  labels: {{ toJson $labels }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{ toJson $labels }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-edge
  namespace: {{ .Release.Namespace }}
  labels: {{ toJson $labels }}
  annotations: {{ toJson $edge.service.annotations }}
spec:
  type: {{ $edge.service.type }}
  {{- with $edge.service.clusterIP }}
  clusterIP: {{ quote . }}
  {{- end }}
  {{- if ne $edge.service.type "ClusterIP" }}
  # Keeps the addresses of clients, by which the edge limits and logs them.
  externalTrafficPolicy: Local
  {{- end }}
  selector: {{ toJson $labels }}
  ports:
    {{- if $edge.routes }}
    - {name: http, port: 80}
    {{- if $edge.tlsSecrets }}
    - {name: https, port: 443}
    {{- end }}
    {{- end }}
    {{- range $edge.extraPorts }}
    - {{ toJson . }}
    {{- end }}
{{- end }}
