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

{{/* The value of --cluster. The names are complete, so that clients in other namespaces can follow redirects. */}}
{{- define "synod.cluster" -}}
{{- $name := include "synod.name" . -}}
{{- range $ordinal := until (int .Values.replicas) -}}
{{- if $ordinal }},{{ end -}}
{{- add1 $ordinal }}={{ $name }}-{{ $ordinal }}.{{ $name }}.{{ $.Release.Namespace }}.svc.{{ $.Values.clusterDomain }}:7001
{{- end -}}
{{- end }}

{{- define "synod.endpoints" -}}
{{- regexReplaceAll "[0-9]+=" (include "synod.cluster" .) "" -}}
{{- end }}

{{/* Text for a variable. Kubernetes would expand $(NAME) and $$ in it. */}}
{{- define "synod.literal" -}}
{{- ternary . (toJson .) (kindIs "string" .) | replace "$" "$$" | toJson -}}
{{- end }}

{{/* The variables that let `synod` reach the cluster as an admin. */}}
{{- define "synod.clientEnv" -}}
- { name: SYNOD_ENDPOINTS, value: {{ include "synod.endpoints" . | quote }} }
{{- if .Values.tls.secret }}
- { name: SYNOD_TLS_CA, value: /etc/synod/tls/ca.crt }
- { name: SYNOD_TLS_CERT, value: /etc/synod/tls/admin.crt }
- { name: SYNOD_TLS_KEY, value: /etc/synod/tls/admin.key }
{{- end }}
{{- end }}

{{/* What all pods have in common. They meet the "restricted" Pod Security Standard. */}}
{{- define "synod.pod" -}}
automountServiceAccountToken: false
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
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
{{- end }}
