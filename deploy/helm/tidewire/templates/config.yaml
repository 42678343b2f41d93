apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "tidewire.name" . }}
  labels: {{- include "tidewire.labels" . | nindent 4 }}
data:
  # cluster.nodes changes with the number of replicas. That restarts nothing: only new nodes need the list.
  tidewire.yaml: |
    listen: ":7420"
    admin.listen: ":7421"
    {{- if .Values.nats.enabled }}
    nats.listen: ":4222"
    {{- end }}
    data: /var/lib/tidewire
    cluster.nodes: {{ include "tidewire.nodes" . }}
    {{- if .Values.tls.secret }}
    certs: /etc/tidewire/certs
    {{- else }}
    insecure: true
    {{- end }}
    {{- with include "tidewire.config" . }}{{ if ne . "{}" }}{{ . | nindent 4 }}{{ end }}{{ end }}
