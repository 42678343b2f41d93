{{- if .Values.serviceMonitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "tidewire.name" . }}
  labels: {{- include "tidewire.labels" . | nindent 4 }}
    {{- with .Values.serviceMonitor.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  selector:
    matchLabels: {{- include "tidewire.selector" . | nindent 6 }}
      tidewire/scrape: "true"
  endpoints:
    - {{- $endpoint := dict "port" "admin" "interval" .Values.serviceMonitor.interval "scheme" (include "tidewire.scheme" . | lower) }}
      {{- /* The job has the name of the service, and the alert rules expect "tidewire" in it. A long name of a release leaves no room for that. */}}
      {{- if not (contains "tidewire" (include "tidewire.name" .)) }}
      {{- $_ := set $endpoint "relabelings" (list (dict "targetLabel" "job" "replacement" (printf "%s-tidewire-nodes" .Release.Name))) }}
      {{- end }}
      {{- toYaml (mergeOverwrite $endpoint (deepCopy .Values.serviceMonitor.endpoint)) | nindent 6 }}
{{- end }}
