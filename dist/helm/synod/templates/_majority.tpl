{{/*
Refuses an upgrade that would stop too many nodes. Takes the root context, the checksum of the new pod template, and
whether the update is a rolling one. Without access to the API server, it finds no pods and refuses nothing.

With podManagementPolicy Parallel, the controller replaces pods from the highest ordinal down. It waits for each one
that it has replaced, but does not check the lower ones. So a pod that is down is a danger only if a running pod with a
higher ordinal must restart. After a bad image, the pod that is down is the highest one, and is safely replaced first.
*/}}
{{- define "synod.keepMajority" -}}
{{- $name := include "synod.name" .root }}
{{- $namespace := .root.Release.Namespace }}
{{- $replicas := int .root.Values.replicas }}
{{- $before := dig "spec" "replicas" 0 (lookup "apps/v1" "StatefulSet" $namespace $name) | int }}
{{- $down := list }}
{{- $leaving := list }}
{{- $restarts := false }}
{{- range $ordinal := until (max $replicas $before | int) }}
  {{- $podName := printf "%s-%d" $name $ordinal }}
  {{- $pod := lookup "v1" "Pod" $namespace $podName }}
  {{- if not (include "synod.serves" $pod) }}
    {{- if lt $ordinal $replicas }}{{ $down = append $down $podName }}{{ end }}
  {{- else if ge $ordinal $replicas }}
    {{- $leaving = append $leaving $podName }}
  {{- else if and $.isRolling (ne $.template (dig "metadata" "annotations" "synod-template" "" $pod)) }}
    {{- $restarts = true }}
    {{- if $down }}
      {{- $isOlderChart := not (dig "metadata" "annotations" "synod-template" "" $pod) }}
      {{- $note := ternary ". Coming from an older chart, Helm 4 needs --server-side=false with OnDelete" "" $isOlderChart }}
      {{- fail (printf "this upgrade would restart %s while another node is not ready (%s), which could stop the cluster. Repeat it when all pods are ready. If it is the repair, add --set updateStrategy=OnDelete, delete the pods that are not ready, and upgrade with --set updateStrategy=RollingUpdate once they are%s" $podName (join ", " $down) $note) }}
    {{- end }}
  {{- end }}
{{- end }}
{{- /* These pods are ready, so their nodes are still members. Others may be down or gone, so none can be spared. */}}
{{- if $leaving }}
  {{- fail (printf "replicas=%d would stop members (%s), which could stop the cluster. Run `synod members remove` first, and repeat the upgrade when their pods are no longer ready" $replicas (join ", " $leaving)) }}
{{- end }}
{{- /* A pod that scaling removes may be a member that is down. A restart would then stop a second one. */}}
{{- if and $restarts (lt $replicas $before) }}
  {{- fail "this upgrade would lower replicas and restart pods, which could stop the cluster. Run `synod members remove`, and change only replicas first. If other changes must come with it, add --set updateStrategy=OnDelete, and upgrade with --set updateStrategy=RollingUpdate afterwards" }}
{{- end }}
{{- end }}

{{/* Not empty if this pod runs a node that is ready. In maintenance mode, a pod has no probes. */}}
{{- define "synod.serves" -}}
{{- if and . (not .metadata.deletionTimestamp) (first .spec.containers).readinessProbe -}}
{{- range (.status).conditions }}{{ if and (eq .type "Ready") (eq .status "True") }}true{{ end }}{{ end -}}
{{- end -}}
{{- end }}
