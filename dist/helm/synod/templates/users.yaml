{{- $users := include "synod.users" . }}
{{- if .Values.redis.passwordSecret }}
{{- if not .Values.redis.enabled }}
{{- fail "redis.passwordSecret needs redis.enabled=true" }}
{{- end }}
{{- if not (include "synod.requiresTls" .) }}
{{- fail "redis.passwordSecret needs tls.secret and tls.mode=require, or the other ports would stay open" }}
{{- end }}
{{- if and $users (not (regexMatch `(^|[\r\n])[^#\w]*default['"]?\s` $users)) }}
{{- fail "redis.passwordSecret needs the user default in the users file: run `synod user add default write monitor --no-secret --users FILE`" }}
{{- end }}
{{- end }}
{{- if .Values.usersSecret }}
{{- /* A `false` that stays in the release would turn the users off as soon as usersSecret gets lost. */}}
{{- if or .Values.users (kindIs "bool" .Values.users) }}
{{- fail "usersSecret and users are mutually exclusive: change the users in the Secret, and clear the other value with --set users=" }}
{{- end }}
{{- if not (include "synod.requiresTls" .) }}
{{- fail "usersSecret needs tls.secret and tls.mode=require, or anyone could connect as a node" }}
{{- end }}
{{- else if kindIs "string" .Values.users }}
{{- if not (trim .Values.users) }}
{{- fail "the users file is empty: add a user, or do without a file, with --reset-then-reuse-values --set users=null" }}
{{- end }}
{{- if not (include "synod.requiresTls" .) }}
{{- fail "users needs tls.secret and tls.mode=require, or anyone could connect as a node" }}
{{- end }}
{{- /* Helm stores values as JSON, which replaces invalid bytes. That would change the prefixes of rights. */}}
{{- if ne .Values.users (list .Values.users | toJson | fromJsonArray | first) }}
{{- fail "users is not UTF-8: save the users file as UTF-8" }}
{{- end }}
{{- end }}
{{- if $users }}
# The file holds only hashes of secrets.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "synod.usersMap" . }}
  labels: {{- include "synod.labels" . | nindent 4 }}
data:
  users: {{ toJson $users }}
{{- end }}
