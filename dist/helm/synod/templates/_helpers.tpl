{{/*
`helm upgrade --reuse-values` replaces values.yaml with the values of the installed chart. So the templates repeat the
default of each value that an older chart lacks, and write `(.Values.a).b` where `a` may be missing.
*/}}

{{/* The name of the StatefulSet. With "-backup", it must fit the 52 characters of a CronJob's name. */}}
{{- define "synod.name" -}}
{{- $name := ternary .Release.Name (printf "synod-%s" .Release.Name) (hasPrefix "synod" .Release.Name) -}}
{{- if or (gt (len $name) 45) (contains "." $name) -}}
{{- fail (printf "%q must have at most 45 characters and no dot: choose another release name" $name) -}}
{{- end -}}
{{- $name -}}
{{- end }}

{{- define "synod.labels" -}}
app.kubernetes.io/name: synod
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "synod.nodeLabels" -}}
{{ include "synod.labels" . }}
app.kubernetes.io/component: node
{{- end }}

{{/* Takes the root context and the pod's component. The chart's own labels win, because selectors use them. */}}
{{- define "synod.podLabels" -}}
{{- $own := set (include "synod.labels" .root | fromYaml) "app.kubernetes.io/component" .component -}}
{{- merge $own (.root.Values.podLabels | default dict) | toJson -}}
{{- end }}

{{/* The annotations of an object that Helm and Argo CD must never delete, not even when it leaves the rendered chart. */}}
{{- define "synod.keep" -}}
helm.sh/resource-policy: keep
argocd.argoproj.io/sync-options: Prune=false,Delete=false
argocd.argoproj.io/compare-options: IgnoreExtraneous
{{- end }}

{{/* The DNS name of all nodes. It is complete, so that clients in other namespaces can follow redirects. */}}
{{- define "synod.domain" -}}
{{ include "synod.name" . }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* ID=HOST:PORT,... for all pods. The template of the nodes' pods must not contain it, or scaling would restart them. */}}
{{- define "synod.nodes" -}}
{{- range $ordinal := until (int .Values.replicas) -}}
{{- if $ordinal }},{{ end -}}
{{- add1 $ordinal }}={{ include "synod.name" $ }}-{{ $ordinal }}.{{ include "synod.domain" $ }}:7001
{{- end -}}
{{- end }}

{{/* Text for a variable. Kubernetes would expand $(NAME) and $$ in it. */}}
{{- define "synod.literal" -}}
{{- ternary . (toJson .) (kindIs "string" .) | replace "$" "$$" | toJson -}}
{{- end }}

{{/* Not empty if the nodes require TLS. */}}
{{- define "synod.requiresTls" -}}
{{- if and .Values.tls.secret (eq .Values.tls.mode "require") }}true{{ end -}}
{{- end }}

{{/* The text of the users file. Empty if authorization is off, or if the file is in a Secret outside the release. */}}
{{- define "synod.users" -}}
{{- if .Values.users -}}
{{- .Values.users -}}
{{- else if and .Values.redis.passwordSecret (not .Values.usersSecret) -}}
admin no-secret admin
default no-secret write monitor
{{ end -}}
{{- end }}

{{/* Not empty if the operator gives a users file, which the Job applies. */}}
{{- define "synod.hasOwnUsers" -}}
{{- if or .Values.users .Values.usersSecret }}true{{ end -}}
{{- end }}

{{/* The name of the ConfigMap. The built-in file has its own, or running nodes would reload it in place of the operator's. */}}
{{- define "synod.usersMap" -}}
{{ include "synod.name" . }}-{{ if not .Values.users }}default-{{ end }}users
{{- end }}

{{/* The volume with the users file. */}}
{{- define "synod.usersVolume" -}}
name: users
{{- if .Values.usersSecret }}
secret:
  secretName: {{ .Values.usersSecret | quote }}
  defaultMode: 288 # 0440
  items: [{ key: users, path: users }]
{{- else }}
configMap: { name: {{ include "synod.usersMap" . }} }
{{- end }}
{{- end }}

{{/* The value `env` as JSON, with the variables that other values stand for. */}}
{{- define "synod.env" -}}
{{- $env := deepCopy (.Values.env | default dict) }}
{{- with join "," .Values.redis.redeliver }}
{{- $_ := set $env "SYNOD_REDIS_REDELIVER" . }}
{{- end }}
{{- with .Values.redis.keyspaceEvents }}
{{- $_ := set $env "SYNOD_REDIS_KEYSPACE_EVENTS" . }}
{{- end }}
{{- with join "," .Values.evict }}
{{- $_ := set $env "SYNOD_EVICT" . }}
{{- end }}
{{- toJson $env }}
{{- end }}

{{/* The variables that let `synod` reach the cluster as an admin. */}}
{{- define "synod.clientEnv" -}}
- { name: SYNOD_ENDPOINTS, valueFrom: { configMapKeyRef: { name: {{ include "synod.name" . }}-nodes, key: endpoints } } }
{{- if .Values.tls.secret }}
- { name: SYNOD_TLS_CA, value: /etc/synod/tls/ca.crt }
- { name: SYNOD_TLS_CERT, value: /etc/synod/tls/admin.crt }
- { name: SYNOD_TLS_KEY, value: /etc/synod/tls/admin.key }
{{- end }}
{{- end }}

{{/* The volume for these variables, without the nodes' keys. */}}
{{- define "synod.adminVolume" -}}
name: tls
secret:
  secretName: {{ .Values.tls.secret | quote }}
  defaultMode: 288 # 0440
  items:
    - { key: ca.crt, path: ca.crt }
    - { key: admin.crt, path: admin.crt }
    - { key: admin.key, path: admin.key }
{{- end }}

{{/* What all pods have in common. They meet the "restricted" Pod Security Standard. */}}
{{- define "synod.pod" -}}
automountServiceAccountToken: false
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  {{- $user := .Values.userId | default 65532 }}
  {{- if ne (toString $user) "auto" }}
  runAsUser: {{ int64 $user }}
  runAsGroup: {{ int64 $user }}
  fsGroup: {{ int64 $user }}
  {{- end }}
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: { type: RuntimeDefault }
{{- range $key := list "imagePullSecrets" "nodeSelector" "tolerations" "priorityClassName" }}
{{- with get $.Values $key }}
{{ $key }}: {{ toJson . }}
{{- end }}
{{- end }}
{{- end }}

{{- define "synod.container" -}}
image: {{ required "set image to an image built from dist/Dockerfile, as in --set image=registry.example/synod:TAG" .Values.image | quote }}
imagePullPolicy: {{ .Values.imagePullPolicy }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: { drop: [ALL] }
{{- end }}

{{- define "synod.resources" -}}
resources:
  requests: { cpu: {{ .Values.cpu | quote }}, memory: {{ .Values.memory }} }
  limits: { memory: {{ .Values.memory }} }
{{- end }}

{{/* A command that only waits. As process 1, `sleep` alone would ignore SIGTERM. */}}
{{- define "synod.idle" -}}
[sh, -c, "trap 'exit 0' TERM; sleep infinity & wait"]
{{- end }}

{{- define "synod.ports" -}}
- { name: synod, port: 7001 }
{{- if .Values.redis.enabled }}
- { name: redis, port: 7201 }
- { name: sentinel, port: 7301 }
{{- end }}
{{- if (.Values.api).enabled }}
- { name: api, port: 7501 }
{{- end }}
{{- end }}
