{{- if (.Values.archive).enabled }}
{{- $name := printf "%s-archive" (include "synod.name" .) }}
# It also runs in maintenance mode, where it waits for the nodes, and gives `kubectl exec` access to the archive.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  labels: {{- include "synod.labels" . | nindent 4 }}
spec:
  # Only one archiver can use a folder.
  replicas: 1
  strategy: { type: Recreate }
  selector:
    matchLabels:
      {{- include "synod.labels" . | nindent 6 }}
      app.kubernetes.io/component: archive
  template:
    metadata:
      labels: {{ include "synod.podLabels" (dict "root" . "component" "archive") }}
    spec:
      {{- include "synod.pod" . | nindent 6 }}
      containers:
        - name: archive
          {{- include "synod.container" . | nindent 10 }}
          # The archiver needs little memory, but `synod salvage` in its pod holds all data, as a node does.
          resources:
            requests: { cpu: 50m, memory: 64Mi }
            limits: { memory: {{ .Values.memory }} }
          command: [synod, archive, /archive{{ with .Values.archive.keep }}, --keep={{ . }}{{ end }}]
          env:
            {{- include "synod.clientEnv" . | nindent 12 }}
          volumeMounts:
            - { name: archive, mountPath: /archive }
            - { name: tmp, mountPath: /tmp }
            {{- if .Values.tls.secret }}
            - { name: tls, mountPath: /etc/synod/tls, readOnly: true }
            {{- end }}
      volumes:
        - { name: archive, persistentVolumeClaim: { claimName: {{ .Values.archive.existingClaim | default $name | quote }} } }
        - { name: tmp, emptyDir: {} }
        {{- if .Values.tls.secret }}
        - {{- include "synod.adminVolume" . | nindent 10 }}
        {{- end }}
{{- if not .Values.archive.existingClaim }}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $name }}
  labels: {{- include "synod.labels" . | nindent 4 }}
  annotations: {{- include "synod.keep" . | nindent 4 }}
spec:
  accessModes: [ReadWriteOnce]
  resources: { requests: { storage: {{ .Values.archive.size | default "50Gi" }} } }
  {{- with .Values.archive.className }}
  storageClassName: {{ . | quote }}
  {{- end }}
{{- end }}
{{- end }}
