{{- if .Values.users }}
{{- if not (and .Values.tls.secret (eq .Values.tls.mode "require")) }}
{{- fail "users needs tls.secret and tls.mode=require, or anyone could connect as a node" }}
{{- end }}
# The file holds only hashes of secrets. Nodes reload it without a restart.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "synod.name" . }}-users
  labels: {{- include "synod.labels" . | nindent 4 }}
data:
  users: {{ toJson .Values.users }}
{{- end }}
