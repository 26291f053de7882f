{{- if .Values.admissionPolicy }}
{{- if semverCompare "<1.30.0-0" .Capabilities.KubeVersion.Version }}
{{- fail "admissionPolicy needs Kubernetes 1.30 or later: use --set admissionPolicy=false" }}
{{- end }}
{{- $name := printf "%s.%s" (include "synod.name" .) .Release.Namespace }}
# The StatefulSet controller retries a deletion that is denied, so its rolling update waits.
#
# When the last bound policy with a StatefulSet as its parameter is deleted, an API server stops following StatefulSets
# until it restarts, and later policies see outdated ones. So the chart never deletes the policy or its binding. An
# annotation on the StatefulSet turns the policy off instead. Without that annotation the policy applies, because a
# rollback to 0.4.0 restores the StatefulSet before the policy.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $name }}
  labels: {{- include "synod.labels" . | nindent 4 }}
  annotations: {{- include "synod.keep" . | nindent 4 }}
spec:
  paramKind: { apiVersion: apps/v1, kind: StatefulSet }
  matchConstraints:
    resourceRules: [{ apiGroups: [""], apiVersions: [v1], resources: [pods], operations: [DELETE] }]
    namespaceSelector:
      matchLabels: { kubernetes.io/metadata.name: {{ .Release.Namespace | quote }} }
    objectSelector:
      matchLabels: {{- include "synod.nodeLabels" . | nindent 8 }}
  matchConditions:
    - name: by-the-controller
      expression: >-
        request.userInfo.username in
        ['system:serviceaccount:kube-system:statefulset-controller', 'system:kube-controller-manager']
    - name: is-turned-on
      expression: params != null && params.metadata.?annotations[?'synod-admission-policy'].orValue('true') != 'false'
    - name: pod-is-ready
      expression: oldObject.status.?conditions.orValue([]).exists(c, c.type == 'Ready' && c.status == 'True')
  variables:
    - name: isScaledDown
      expression: int(oldObject.metadata.name.substring({{ include "synod.name" . | len | add1 }})) >= params.spec.replicas
  validations:
    - expression: variables.isScaledDown || params.status.?readyReplicas.orValue(0) >= params.spec.replicas
      message: the rolling update waits until all pods are ready, so that the cluster keeps its majority
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ $name }}
  labels: {{- include "synod.labels" . | nindent 4 }}
  annotations: {{- include "synod.keep" . | nindent 4 }}
spec:
  policyName: {{ $name }}
  paramRef: { name: {{ include "synod.name" . }}, namespace: {{ .Release.Namespace | quote }}, parameterNotFoundAction: Allow }
  validationActions: [Deny]
{{- end }}
