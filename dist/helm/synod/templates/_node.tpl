{{/* The spec of a node's pod. */}}
{{- define "synod.nodePod" -}}
{{- $hasUsers := or .Values.usersSecret (include "synod.users" .) -}}
{{ include "synod.pod" . }}
# After the preStop hook, a node repairs damaged files for up to 30 s before it stops.
terminationGracePeriodSeconds: 50
affinity:
  podAntiAffinity:
    {{- $term := dict "topologyKey" .Values.topologyKey "labelSelector" (dict "matchLabels" (include "synod.nodeLabels" . | fromYaml)) }}
    {{- if eq .Values.antiAffinity "required" }}
    requiredDuringSchedulingIgnoredDuringExecution: [{{ toJson $term }}]
    {{- else }}
    preferredDuringSchedulingIgnoredDuringExecution: [{ weight: 100, podAffinityTerm: {{ toJson $term }} }]
    {{- end }}
containers:
  - name: synod
    {{- include "synod.container" . | nindent 4 }}
    {{- include "synod.resources" . | nindent 4 }}
    {{- if .Values.maintenance }}
    command: {{ include "synod.idle" . }}
    {{- else }}
    command:
      - synodd
      - --id=ordinal
      - --join={{ include "synod.domain" . }}:7001
      {{- if .Values.tls.secret }}
      # Flags take precedence over the variables, which name the admin's certificate for `kubectl exec`.
      - --tls-cert=/etc/synod/tls/node-{id}.crt
      - --tls-key=/etc/synod/tls/node-{id}.key
      - --tls-mode={{ .Values.tls.mode }}
      {{- end }}
    # A node does not answer while it reads its log, which may take minutes. Then it waits for connections with all
    # voters, so that a rolling update can stop any of them next. It gives up on a voter once DNS caches have expired.
    {{- $dnsSeconds := max 30 .Values.minReadySeconds }}
    startupProbe:
      httpGet: { path: "/livez?peers={{ add $dnsSeconds 10 }}", port: http }
      periodSeconds: 1
      failureThreshold: {{ add $dnsSeconds 1800 }}
    livenessProbe: { httpGet: { path: /livez, port: http }, timeoutSeconds: 5, failureThreshold: 6 }
    readinessProbe:
      httpGet: { path: /readyz, port: http }
      periodSeconds: 2
      timeoutSeconds: 2
    # The Service still sends connections to a pod for a moment after its deletion. Kubernetes before 1.30 has no
    # `sleep` action, and a template that depended on the version would restart all pods after an upgrade of Kubernetes.
    lifecycle: { preStop: { exec: { command: [sleep, "5"] } } }
    {{- end }}
    env:
      {{- if .Values.maintenance }}
      # The restore procedure checks this before it moves a data directory.
      - { name: MAINTENANCE, value: "true" }
      {{- end }}
      - { name: POD_NAME, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
      - { name: SYNOD_ADVERTISE, value: "$(POD_NAME).{{ include "synod.domain" . }}:7001" }
      - { name: SYNOD_CLUSTER_NAME, value: {{ include "synod.literal" .Values.clusterName }} }
      - { name: SYNOD_DATA_DIR, value: /var/lib/synod/data }
      # The pod's own name may not resolve yet.
      - { name: SYNOD_LISTEN, value: "{{ .Values.listenHost }}:7001" }
      - { name: SYNOD_HTTP_LISTEN, value: "{{ .Values.listenHost }}:7401" }
      {{- if .Values.redis.enabled }}
      - { name: SYNOD_REDIS_LISTEN, value: "{{ .Values.listenHost }}:7201" }
      - { name: SYNOD_SENTINEL_LISTEN, value: "{{ .Values.listenHost }}:7301" }
      {{- end }}
      {{- if $hasUsers }}
      - { name: SYNOD_USERS, value: /etc/synod/users/users }
      {{- else if kindIs "bool" .Values.users }}
      - { name: SYNOD_USERS, value: "off" }
      {{- end }}
      {{- include "synod.clientEnv" . | nindent 6 }}
      {{- $env := include "synod.env" . | fromJson }}
      {{- /* Once the cluster has its own settings, the Job applies a changed value. The node would refuse to start with it. */}}
      {{- $_ := set $env "SYNOD_INITIAL" (ternary "settings,users" "settings" (empty (include "synod.hasOwnUsers" .))) }}
      {{- if not (include "synod.requiresTls" .) }}
      {{- if not .Values.insecure }}
      {{- fail "every pod could read and write all keys: set tls.secret, with tls.mode=require (docs/kubernetes.md, \"TLS and users\"), or accept that with --set insecure=true" }}
      {{- end }}
      {{- $_ := set $env "SYNOD_INSECURE" true }}
      {{- end }}
      {{- if (.Values.api).enabled }}
      {{- $service := printf "%s-client" (include "synod.name" .) }}
      {{- $qualified := printf "%s.%s" $service .Release.Namespace }}
      {{- $hosts := list $service $qualified (printf "%s.svc" $qualified) (printf "%s.svc.%s" $qualified .Values.clusterDomain) }}
      {{- $_ := set $env "SYNOD_HTTP_HOST" (append $hosts $env.SYNOD_HTTP_HOST | compact | join ",") }}
      {{- $_ := set $env "SYNOD_API_LISTEN" (printf "%s:7501" .Values.listenHost) }}
      {{- end }}
      {{- if .Values.redis.passwordSecret }}
      {{- $_ := set $env "SYNOD_REDIS_PASSWORD_FILE" "/etc/synod/redis/password" }}
      {{- $_ := set $env "SYNOD_REDIS_PLAINTEXT" (dig "SYNOD_REDIS_PLAINTEXT" true $env) }}
      {{- end }}
      {{- range $name, $value := $env }}
      - { name: {{ $name | quote }}, value: {{ include "synod.literal" $value }} }
      {{- end }}
    ports:
      {{- range include "synod.ports" . | fromYamlArray }}
      - { name: {{ .name }}, containerPort: {{ .port }} }
      {{- end }}
      - { name: http, containerPort: 7401 }
    volumeMounts:
      - { name: data, mountPath: /var/lib/synod }
      - { name: tmp, mountPath: /tmp }
      {{- if .Values.tls.secret }}
      - { name: tls, mountPath: /etc/synod/tls, readOnly: true }
      {{- end }}
      {{- if $hasUsers }}
      - { name: users, mountPath: /etc/synod/users, readOnly: true }
      {{- end }}
      {{- if .Values.redis.passwordSecret }}
      - { name: redis-password, mountPath: /etc/synod/redis, readOnly: true }
      {{- end }}
volumes:
  - { name: tmp, emptyDir: {} }
  {{- with .Values.tls.secret }}
  - { name: tls, secret: { secretName: {{ . | quote }}, defaultMode: 288 } } # 0440
  {{- end }}
  {{- if $hasUsers }}
  - {{- include "synod.usersVolume" . | nindent 4 }}
  {{- end }}
  {{- if .Values.redis.passwordSecret }}
  - name: redis-password
    secret:
      secretName: {{ .Values.redis.passwordSecret | quote }}
      defaultMode: 288 # 0440
      items: [{ key: {{ .Values.redis.passwordKey | default "password" | quote }}, path: password }]
  {{- end }}
{{- end }}
