# Gives each pod a stable name.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "synod.name" . }}
  labels: {{- include "synod.nodeLabels" . | nindent 4 }}
spec:
  clusterIP: None
  # Nodes must find each other before they are ready.
  publishNotReadyAddresses: true
  selector: {{- include "synod.nodeLabels" . | nindent 4 }}
  ports:
    {{- include "synod.ports" . | nindent 4 }}
    - { name: http, port: 7401 }
---
# One address for clients, which leads to a ready node.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "synod.name" . }}-client
  labels: {{- include "synod.labels" . | nindent 4 }}
spec:
  {{- if .Values.redis.enabled }}
  # Keeps a worker's connections on one node, which then knows whether the worker has its job.
  sessionAffinity: ClientIP
  sessionAffinityConfig:
    clientIP: { timeoutSeconds: 86400 } # the maximum, counted from a pod's last new connection
  {{- end }}
  selector: {{- include "synod.nodeLabels" . | nindent 4 }}
  ports: {{- include "synod.ports" . | nindent 4 }}
