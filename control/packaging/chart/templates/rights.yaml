{{- if include "callboard.enabled" . }}
{{- $name := include "callboard.name" . }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}-server
  namespace: {{ .Release.Namespace }}
  labels: {{ include "callboard.labels" . }}
---
# A server that stops asks whether it was scaled away, and whether the others have a majority without it.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}-server
  namespace: {{ .Release.Namespace }}
  labels: {{ include "callboard.labels" . }}
rules:
  - {apiGroups: [apps], resources: [statefulsets/scale], resourceNames: [{{ $name }}-server], verbs: [get]}
  - apiGroups: [""]
    resources: [pods]
    verbs: [get]
    resourceNames:
      {{- range until 7 }}
      - {{ $name }}-server-{{ . }}
      {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}-server
  namespace: {{ .Release.Namespace }}
  labels: {{ include "callboard.labels" . }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}-server}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}-server, namespace: {{ quote .Release.Namespace }}}
{{- if .Values.reviewTokens }}
{{- $logins := printf "%s:%s:logins" .Release.Namespace $name | quote }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $logins }}
  labels: {{ include "callboard.labels" . }}
rules:
  - {apiGroups: [authentication.k8s.io], resources: [tokenreviews], verbs: [create]}
  - {apiGroups: [""], resources: [serviceaccounts], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $logins }}
  labels: {{ include "callboard.labels" . }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ $logins }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}-server, namespace: {{ quote .Release.Namespace }}}
{{- end }}
{{- end }}
