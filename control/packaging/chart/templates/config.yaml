{{- if include "callboard.enabled" . }}
{{- $name := include "callboard.name" . }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-server
  namespace: {{ .Release.Namespace }}
  labels: {{ include "callboard.labels" . }}
data:
  server.hcl: |
    server           = true
    bootstrap_expect = {{ .Values.replicas }}
    data_dir         = "/var/lib/callboard/data"
    retry_join       = ["{{ $name }}-server.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}"]
    retry_interval   = "1s"
    ports {
      https = 8501
    }
    tls {
      defaults {
        ca_file   = "/etc/callboard/secret/ca.pem"
        cert_file = "/etc/callboard/secret/server.pem"
        key_file  = "/etc/callboard/secret/server-key.pem"
      }
      internal_rpc {
        verify_incoming        = true
        verify_server_hostname = true
      }
    }
    acl {
      enabled        = true
      default_policy = "deny"
    }
  snapshots.json: {{ include "callboard.snapshots" . | quote }}
  values.json: {{ toJson .Values.config | quote }}
{{- end }}
