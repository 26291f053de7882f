{{/* Not empty unless init.enabled is false. */}}
{{- define "synod.hasInit" -}}
{{- if ne (toString (.Values.init).enabled) "false" }}true{{ end -}}
{{- end }}

{{/*
Not empty if the Job may initialize the cluster. It may at an installation, and at an upgrade while the installation's
Job is still trying. It may not in maintenance mode, which is for existing data. `helm template` treats every render as
an installation, so the Job also checks its own volume before it initializes anything.
*/}}
{{- define "synod.mayFound" -}}
{{- if .Values.maintenance -}}
{{- else if .Release.IsInstall -}}
true
{{- else -}}
{{- range (lookup "batch/v1" "Job" .Release.Namespace "").items -}}
{{- $hasEnded := or (.status).succeeded .metadata.deletionTimestamp -}}
{{- range (.status).conditions -}}
{{- if and (has .type (list "Failed" "FailureTarget")) (eq .status "True") }}{{ $hasEnded = true }}{{ end -}}
{{- end -}}
{{- if and (eq (dig "metadata" "annotations" "synod-founds" "" .) (include "synod.name" $)) (not $hasEnded) }}true{{ end -}}
{{- end -}}
{{- end -}}
{{- end }}

{{/*
The Job's pod. Takes the root context, and whether it may initialize the cluster. Once the file `done` exists, no Job
initializes a cluster again, whatever happens to the nodes. Until then, --record keeps a Job that was interrupted from
initializing a second cluster.
*/}}
{{- define "synod.initPod" -}}
{{- $mayFound := .mayFound }}
{{- with .root -}}
metadata:
  labels: {{ include "synod.podLabels" (dict "root" . "component" "init") }}
spec:
  {{- include "synod.pod" . | nindent 2 }}
  restartPolicy: Never
  containers:
    - name: init
      {{- include "synod.container" . | nindent 6 }}
      resources:
        requests: { cpu: 10m, memory: 64Mi }
        limits: { memory: 64Mi }
      command:
        - sh
        - -ec
        - |
          {{- if $mayFound }}
          trap 'exit 1' TERM
          until [ -e /record/done ]; do
            synod init --timeout 20s --record /record/cluster {{ include "synod.nodes" . }} && break
            sleep 2
          done
          {{- end }}
          : >>/record/done
          sync /record/done /record
          echo 'From now on, this release initializes no cluster. Nodes that have lost all data wait for a restore.'
          echo 'To start with an empty store instead, see "Starting over" in docs/reference/kubernetes.md.'
      env:
        {{- include "synod.clientEnv" . | nindent 8 }}
      volumeMounts:
        - { name: record, mountPath: /record }
        {{- if .Values.tls.secret }}
        - { name: tls, mountPath: /etc/synod/tls, readOnly: true }
        {{- end }}
  volumes:
    - { name: record, persistentVolumeClaim: { claimName: {{ include "synod.name" . }}-init } }
    {{- if .Values.tls.secret }}
    - {{- include "synod.adminVolume" . | nindent 6 }}
    {{- end }}
{{- end }}
{{- end }}
