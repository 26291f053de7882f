{{- if include "synod.hasInit" . }}
{{- $name := include "synod.name" . }}
{{- $mayFound := include "synod.mayFound" . }}
{{- $pod := include "synod.initPod" (dict "root" . "mayFound" $mayFound) }}
# This Job is not a Helm hook. `helm install --wait` would run a hook only once the pods are ready, but they become
# ready only after this Job has run.
apiVersion: batch/v1
kind: Job
metadata:
  # A Job's pod cannot be changed, so each variant is a Job of its own.
  name: {{ $name }}-init-{{ sha256sum $pod | trunc 8 }}
  labels:
    {{- include "synod.labels" . | nindent 4 }}
    app.kubernetes.io/component: init
  {{- if $mayFound }}
  annotations: { synod-founds: {{ $name }} }
  {{- end }}
spec:
  {{- if $mayFound }}
  # A blocked Job must not initialize an empty store much later, when the nodes may have had a cluster and lost it.
  activeDeadlineSeconds: 3600
  {{- end }}
  template:
    {{- $pod | nindent 4 }}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $name }}-init
  labels: {{- include "synod.labels" . | nindent 4 }}
  annotations: {{- include "synod.keep" . | nindent 4 }}
spec:
  accessModes: [ReadWriteOnce]
  resources: { requests: { storage: {{ (.Values.init).size | default "1Gi" }} } }
  {{- with (.Values.init).className | default .Values.storage.className }}
  storageClassName: {{ . | quote }}
  {{- end }}
{{- end }}
