{{- /*
Fails if the upgrade would stop a pod that is ready while another one is down. .chart is the context of the chart, and .checksum that of the new pods.

Kubernetes replaces pods from the highest number down, and waits until each is ready. It does not look at the pods with lower numbers. Nobody can take
the deletion of a pod back, so the wait for can-stop only delays it. A pod that is down and has a higher number is no reason to fail, because
Kubernetes replaces it first.
*/}}
{{- define "tidewire.refuseSecondStop" -}}
{{- $down := list -}}
{{- range until (int .chart.Values.replicas) -}}
  {{- $name := printf "%s-%d" (include "tidewire.name" $.chart) . -}}
  {{- $pod := lookup "v1" "Pod" $.chart.Release.Namespace $name -}}
  {{- $ready := false -}}
  {{- range dig "status" "conditions" list $pod }}{{ if and (eq .type "Ready") (eq .status "True") }}{{ $ready = true }}{{ end }}{{ end -}}
  {{- if or (not $ready) (dig "metadata" "deletionTimestamp" "" $pod) -}}
    {{- $down = append $down $name -}}
  {{- else if and $down (ne (dig "metadata" "annotations" "tidewire/checksum" "" $pod) $.checksum) -}}
    {{- fail (printf "this upgrade would stop %s while %s is not ready, so nothing was changed. Repeat it when all pods are ready. If the upgrade is the repair, add --set updateStrategy=OnDelete, delete the broken pod, and then upgrade with --set updateStrategy=RollingUpdate" $name (first $down)) -}}
  {{- end -}}
{{- end -}}
{{- end }}
