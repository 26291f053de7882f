# Pods read their endpoints from here when they start, so that scaling changes no pod.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "synod.name" . }}-nodes
  labels: {{- include "synod.labels" . | nindent 4 }}
data:
  nodes: {{ include "synod.nodes" . | quote }}
  endpoints: {{ regexReplaceAll "[0-9]+=" (include "synod.nodes" .) "" | quote }}
