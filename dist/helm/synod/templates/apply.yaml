{{- if not .Values.maintenance }}
{{- $pod := include "synod.applyPod" . }}
# This Job is separate from the one that initializes the cluster, because it must also run with init.enabled=false.
apiVersion: batch/v1
kind: Job
metadata:
  # A change of the users or settings gives a new Job.
  name: {{ include "synod.name" . }}-apply-{{ sha256sum $pod | trunc 8 }}
  labels:
    {{- include "synod.labels" . | nindent 4 }}
    app.kubernetes.io/component: apply
spec:
  backoffLimit: 3
  template:
    {{- $pod | nindent 4 }}
{{- end }}
