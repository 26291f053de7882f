apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "synod.name" . }}
  labels: {{- include "synod.nodeLabels" . | nindent 4 }}
spec:
  serviceName: {{ include "synod.name" . }}
  replicas: {{ int .Values.replicas }}
  # No node is ready until a majority runs, so the pods must not wait for each other.
  podManagementPolicy: Parallel
  minReadySeconds: {{ int .Values.minReadySeconds }}
  selector:
    matchLabels: {{- include "synod.nodeLabels" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "synod.nodeLabels" . | nindent 8 }}
      {{- with .Values.podAnnotations }}
      annotations: {{ toJson . }}
      {{- end }}
    spec:
      {{- include "synod.pod" . | nindent 6 }}
      # A node repairs damaged files for up to 30 s before it stops.
      terminationGracePeriodSeconds: 45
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
          {{- include "synod.container" . | nindent 10 }}
          {{- if .Values.maintenance }}
          command: {{ include "synod.idle" . }}
          {{- else }}
          command:
            - synodd
            - --id=auto
            {{- if .Values.tls.secret }}
            # Flags take precedence over the variables, which name the admin's certificate for `kubectl exec`.
            - --tls-cert=/etc/synod/tls/node-{id}.crt
            - --tls-key=/etc/synod/tls/node-{id}.key
            - --tls-mode={{ .Values.tls.mode }}
            {{- end }}
          # A node does not answer while it reads its log, which may take minutes.
          startupProbe: { httpGet: { path: /livez, port: http }, periodSeconds: 2, failureThreshold: 900 }
          livenessProbe: { httpGet: { path: /livez, port: http }, timeoutSeconds: 5, failureThreshold: 6 }
          readinessProbe: { httpGet: { path: /readyz, port: http }, periodSeconds: 2, timeoutSeconds: 2 }
          {{- end }}
          env:
            - { name: SYNOD_CLUSTER, value: {{ include "synod.cluster" . | quote }} }
            - { name: SYNOD_CLUSTER_NAME, value: {{ include "synod.literal" .Values.clusterName }} }
            - { name: SYNOD_DATA_DIR, value: /var/lib/synod/data }
            # The pod's own name may not resolve yet.
            - { name: SYNOD_LISTEN, value: "{{ .Values.listenHost }}:7001" }
            - { name: SYNOD_HTTP_LISTEN, value: "{{ .Values.listenHost }}:7401" }
            {{- if .Values.redis.enabled }}
            - { name: SYNOD_REDIS_LISTEN, value: "{{ .Values.listenHost }}:7201" }
            - { name: SYNOD_SENTINEL_LISTEN, value: "{{ .Values.listenHost }}:7301" }
            {{- end }}
            {{- if .Values.users }}
            - { name: SYNOD_USERS, value: /etc/synod/users/users }
            {{- end }}
            {{- include "synod.clientEnv" . | nindent 12 }}
            {{- range $name, $value := .Values.env }}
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
            {{- if .Values.users }}
            - { name: users, mountPath: /etc/synod/users, readOnly: true }
            {{- end }}
      volumes:
        - { name: tmp, emptyDir: {} }
        {{- with .Values.tls.secret }}
        - { name: tls, secret: { secretName: {{ . | quote }}, defaultMode: 288 } } # 0440
        {{- end }}
        {{- if .Values.users }}
        - { name: users, configMap: { name: {{ include "synod.name" . }}-users } }
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources: { requests: { storage: {{ .Values.storage.size }} } }
        {{- with .Values.storage.className }}
        storageClassName: {{ . | quote }}
        {{- end }}
