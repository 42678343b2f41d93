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
      {{- toYaml (mergeOverwrite $endpoint (deepCopy .Values.serviceMonitor.endpoint)) | nindent 6 }}
{{- end }}
