{{/* The cluster's settings as JSON, by name. Each comes from the value `settings`, or from the nodes' variables. */}}
{{- define "synod.settings" -}}
{{- $env := include "synod.env" . | fromJson }}
{{- $settings := dict }}
{{- range list "evict" "count-downtime" "redis-redeliver" "redis-flush" "redis-scripts" "redis-steps" "redis-bytes" "redis-keyspace-events" }}
  {{- $value := get $env (printf "SYNOD_%s" . | upper | replace "-" "_") }}
  {{- if ne (toString $value) "" }}{{ $_ := set $settings . $value }}{{ end }}
{{- end }}
{{- $ownValues := dict "evict" "evict" "redis-redeliver" "redis.redeliver" "redis-keyspace-events" "redis.keyspaceEvents" }}
{{- range $name, $value := .Values.settings }}
  {{- if and (hasKey $settings $name) (not (kindIs "invalid" $value)) }}
    {{- $variable := printf "SYNOD_%s" $name | upper | replace "-" "_" }}
    {{- $other := ternary (printf "env.%s" $variable) (get $ownValues $name) (hasKey ($.Values.env | default dict) $variable) }}
    {{- fail (printf "settings.%s and %s are the same setting: keep only one of them" $name $other) }}
  {{- end }}
  {{- if kindIs "slice" $value }}
    {{- $_ := set $settings $name (join "," $value) }}
  {{- else if and (kindIs "bool" $value) (hasPrefix "redis-" $name) }}
    {{- /* YAML reads `on` and `off` as booleans. */}}
    {{- $_ := set $settings $name (ternary "on" "off" $value) }}
  {{- else if not (kindIs "invalid" $value) }}
    {{- $_ := set $settings $name $value }}
  {{- end }}
{{- end }}
{{- toJson $settings }}
{{- end }}

{{/* The pod that applies the users and settings. It leaves alone those whose values have not changed since the last Job. */}}
{{- define "synod.applyPod" -}}
{{- $hasOwnUsers := include "synod.hasOwnUsers" . -}}
metadata:
  labels: {{ include "synod.podLabels" (dict "root" . "component" "apply") }}
  annotations: { synod-users: {{ include "synod.users" . | sha256sum | trunc 16 | quote }} }
spec:
  {{- include "synod.pod" . | nindent 2 }}
  restartPolicy: Never
  containers:
    - name: apply
      {{- include "synod.container" . | nindent 6 }}
      resources:
        requests: { cpu: 10m, memory: 64Mi }
        limits: { memory: 64Mi }
      command:
        - sh
        - -ec
        - |
          trap 'exit 1' TERM
          until synod members --timeout 10s >/dev/null; do sleep 2; done
          {{- if or $hasOwnUsers .Values.redis.passwordSecret }}
          apply_users() {
            {{- if $hasOwnUsers }}
            synod user apply /etc/synod/users/users --if-changed
            {{- else }}
            if users=$(synod user list); then
              echo "$users" | grep -q '^default ' || synod user add default write monitor --no-secret ||
                [ $? = 2 ] # an admin has removed that user
            else
              [ $? = 3 ] # before `synod finish-upgrade`, the nodes' file has that user
            fi
            {{- end }}
          }
          # The first users need an answer from every member, but turning users on restarts the pods. Later changes do not wait.
          attempts=1
          until apply_users; do
            users=$(synod user list)
            [ -z "$users" ] && [ $attempts -lt 30 ] || exit 1
            attempts=$((attempts + 1))
            sleep 10
            synod ready --all || true
          done
          {{- end }}
          {{- if .Values.settings }}
          # The value `settings` would have no effect before `synod finish-upgrade`.
          until synod settings >/dev/null; do sleep 5; done
          {{- end }}
          synod settings apply --if-changed --yes "$@"
        - apply
        {{- range $name, $value := include "synod.settings" . | fromJson }}
        - {{ printf "%s=%s" $name (ternary $value (toJson $value) (kindIs "string" $value)) | include "synod.literal" }}
        {{- end }}
      env:
        - { name: SYNOD_TIMEOUT, value: 1m }
        {{- include "synod.clientEnv" . | nindent 8 }}
      {{- if .Values.tls.secret }}
      volumeMounts:
        - { name: tls, mountPath: /etc/synod/tls, readOnly: true }
        {{- if $hasOwnUsers }}
        - { name: users, mountPath: /etc/synod/users, readOnly: true }
        {{- end }}
  volumes:
    - {{- include "synod.adminVolume" . | nindent 6 }}
    {{- if $hasOwnUsers }}
    - {{- include "synod.usersVolume" . | nindent 6 }}
    {{- end }}
      {{- end }}
{{- end }}
