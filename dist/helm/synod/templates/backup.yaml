{{- if .Values.backup.schedule }}
{{- $name := printf "%s-backup" (include "synod.name" .) }}
{{- $claim := .Values.backup.existingClaim | default $name | quote }}
{{- $labels := include "synod.podLabels" (dict "root" . "component" "backup") }}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $name }}
  labels: {{- include "synod.labels" . | nindent 4 }}
spec:
  schedule: {{ .Values.backup.schedule | quote }}
  suspend: {{ .Values.maintenance }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 3
      # A job that hangs would block all later ones.
      activeDeadlineSeconds: 21600
      template:
        metadata:
          labels: {{ $labels }}
        spec:
          {{- include "synod.pod" . | nindent 10 }}
          restartPolicy: Never
          containers:
            - name: backup
              {{- include "synod.container" . | nindent 14 }}
              {{- include "synod.resources" . | nindent 14 }}
              command: [/usr/local/share/synod/scheduled-backup, /backups, "{{ int .Values.backup.keep }}"]
              env:
                - { name: SYNOD_TIMEOUT, value: 30s }
                {{- include "synod.clientEnv" . | nindent 16 }}
              volumeMounts:
                - { name: backups, mountPath: /backups }
                {{- if .Values.tls.secret }}
                - { name: tls, mountPath: /etc/synod/tls, readOnly: true }
                {{- end }}
          volumes:
            - { name: backups, persistentVolumeClaim: { claimName: {{ $claim }} } }
            {{- if .Values.tls.secret }}
            - {{- include "synod.adminVolume" . | nindent 14 }}
            {{- end }}
{{- if not .Values.backup.existingClaim }}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $name }}
  labels: {{- include "synod.labels" . | nindent 4 }}
  annotations: {{- include "synod.keep" . | nindent 4 }}
spec:
  accessModes: [ReadWriteOnce]
  resources: { requests: { storage: {{ .Values.backup.size }} } }
  {{- with .Values.backup.className }}
  storageClassName: {{ . | quote }}
  {{- end }}
{{- end }}
{{- if .Values.maintenance }}
---
# Gives `kubectl exec` access to the backups.
apiVersion: v1
kind: Pod
metadata:
  name: {{ $name }}
  labels: {{ $labels }}
spec:
  {{- include "synod.pod" . | nindent 2 }}
  containers:
    - name: backup
      {{- include "synod.container" . | nindent 6 }}
      {{- include "synod.resources" . | nindent 6 }}
      command: {{ include "synod.idle" . }}
      volumeMounts: [{ name: backups, mountPath: /backups, readOnly: true }]
  volumes: [{ name: backups, persistentVolumeClaim: { claimName: {{ $claim }} } }]
{{- end }}
{{- end }}
