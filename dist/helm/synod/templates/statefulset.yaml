{{- $pod := include "synod.nodePod" . }}
{{- $labels := include "synod.podLabels" (dict "root" . "component" "node") }}
{{- $annotations := .Values.podAnnotations | default dict }}
{{- /* Each pod is annotated with this checksum, so a later upgrade can see which pods it would restart. */}}
{{- $template := list (fromYaml $pod) $labels $annotations | toJson | sha256sum | trunc 16 }}
{{- $isRolling := ne (.Values.updateStrategy | default "") "OnDelete" }}
{{- if and .Release.IsUpgrade (not .Values.maintenance) }}
{{- include "synod.keepMajority" (dict "root" . "template" $template "isRolling" $isRolling) }}
{{- end -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "synod.name" . }}
  labels: {{- include "synod.nodeLabels" . | nindent 4 }}
  annotations:
    synod-admission-policy: {{ .Values.admissionPolicy | default false | quote }}
spec:
  serviceName: {{ include "synod.name" . }}
  replicas: {{ int .Values.replicas }}
  # No node is ready until a majority runs, so the pods must not wait for each other.
  podManagementPolicy: Parallel
  minReadySeconds: {{ int .Values.minReadySeconds }}
  {{- if $isRolling }}
  updateStrategy: { type: RollingUpdate, rollingUpdate: { partition: 0 } }
  {{- else }}
  updateStrategy: { type: OnDelete, rollingUpdate: null }
  {{- end }}
  selector:
    matchLabels: {{- include "synod.nodeLabels" . | nindent 6 }}
  template:
    metadata:
      labels: {{ $labels }}
      annotations: {{ merge (dict "synod-template" $template) $annotations | toJson }}
    spec:
      {{- $pod | nindent 6 }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources: { requests: { storage: {{ .Values.storage.size }} } }
        {{- with .Values.storage.className }}
        storageClassName: {{ . | quote }}
        {{- end }}
