{{- if .Values.podDisruptionBudget.enabled }}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "tidewire.name" . }}
  labels: {{- include "tidewire.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1  # of 3 or 5 nodes, so a majority stays
  selector:
    matchLabels: {{- include "tidewire.selector" . | nindent 6 }}
{{- end }}
