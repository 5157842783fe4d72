{{- if include "callboard.enabled" . }}
{{- $name := include "callboard.name" . }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}-server
  namespace: {{ .Release.Namespace }}
  labels: {{ include "callboard.labels" . }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ $name }}-server
  # No server is ready before a majority runs.
  podManagementPolicy: Parallel
  # Callers need a moment to learn the new address of a server.
  minReadySeconds: 5
  selector:
    matchLabels: {{ include "callboard.labels" . }}
  template:
    metadata:
      labels: {{ merge (include "callboard.labels" . | fromJson) (.Values.podLabels | default dict) | toJson }}
      {{- /* New settings restart the servers; another number of servers does not. */}}
      {{- $settings := list .Chart.Version .Values.config .Values.clusterDomain (include "callboard.snapshots" .) | toJson | sha256sum }}
      annotations: {{ merge (dict "checksum/config" $settings) .Values.podAnnotations | toJson }}
    spec:
      serviceAccountName: {{ $name }}-server
      enableServiceLinks: false
      terminationGracePeriodSeconds: {{ .Values.terminationGracePeriodSeconds | default 3600 | int }}
      priorityClassName: {{ quote .Values.priorityClassName }}
      nodeSelector: {{ toJson .Values.nodeSelector }}
      tolerations: {{ toJson .Values.tolerations }}
      {{- with .Values.image.pullSecrets }}
      imagePullSecrets:
        {{- range . }}
        - name: {{ quote . }}
        {{- end }}
      {{- end }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{ include "callboard.labels" . }}
      {{- if .Values.requireSeparateNodes }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{ include "callboard.labels" . }}
      {{- end }}
      securityContext: {{ include "callboard.podSecurityContext" . }}
      containers:
        - name: server
          image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args:
            - agent
            - -node=$(POD_NAME)
            - -bind=$(POD_IP)
            - -hcl=addresses { https = "127.0.0.1 $(POD_IP)" dns = "$(POD_IP)" }
            - -config-file=/etc/callboard/config/server.hcl
            - -config-file=/etc/callboard/secret/settings.json
            - -config-file=/etc/callboard/config/snapshots.json
            - -config-file=/etc/callboard/config/values.json
          env:
            - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
          ports:
            - {name: https, containerPort: 8501}
          # A restart brings no leader back, so only readiness depends on one.
          startupProbe:
            httpGet: {scheme: HTTPS, port: 8501, path: /v1/status/leader}
            periodSeconds: 2
            failureThreshold: 300
            terminationGracePeriodSeconds: 60
          livenessProbe:
            httpGet: {scheme: HTTPS, port: 8501, path: /v1/status/leader}
            timeoutSeconds: 5
            failureThreshold: 6
            terminationGracePeriodSeconds: 60
          readinessProbe:
            httpGet: {scheme: HTTPS, port: 8501, path: /v1/status/ready}
            periodSeconds: 2
            timeoutSeconds: 2
          lifecycle:
            preStop:
              exec:
                command: [/usr/bin/callboard, leave, -if-scaled-down, -token-file=/etc/callboard/secret/recovery.token]
          resources: {{ toJson .Values.resources }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/callboard}
            - {name: config, mountPath: /etc/callboard/config, readOnly: true}
            - {name: secret, mountPath: /etc/callboard/secret, readOnly: true}
            - {name: tmp, mountPath: /tmp}
            {{- range .Values.extraVolumeMounts }}
            - {{ toJson . }}
            {{- end }}
      volumes:
        - {name: config, configMap: {name: {{ $name }}-server}}
        - {name: secret, secret: {secretName: {{ quote .Values.secretName }}, defaultMode: 0440}}
        - {name: tmp, emptyDir: {}}
        {{- range .Values.extraVolumes }}
        - {{ toJson . }}
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ quote .Values.storage.size }}
{{- end }}
