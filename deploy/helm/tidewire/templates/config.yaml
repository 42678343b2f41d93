{{- define "tidewire.file" -}}
listen: ":7420"
admin.listen: ":7421"
{{- if .Values.nats.enabled }}
nats.listen: ":4222"
{{- end }}
data: /var/lib/tidewire
cluster.nodes: {{ include "tidewire.nodes" . }}
{{- if .Values.insecure }}
insecure: true
console.hosts: {{ include "tidewire.hosts" . | quote }}
{{- else }}
certs: /etc/tidewire/certs
{{- end }}
{{- with include "tidewire.config" . }}{{ if ne . "{}" }}{{ . | nindent 0 }}{{ end }}{{ end }}
{{- end -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "tidewire.name" . }}
  labels: {{- include "tidewire.labels" . | nindent 4 }}
data:
  # cluster.nodes and console.hosts change with the number of replicas. That restarts nothing: only new nodes need the longer lists.
  tidewire.yaml: |
    {{- include "tidewire.file" . | nindent 4 }}
  {{- /* The pods of a StatefulSet differ only in their names. So with zone.pods or external.addresses, each has a file of its own. */}}
  {{- $zones := (.Values.zone).pods | default list }}
  {{- $external := (include "tidewire.external" . | fromJson).pods }}
  {{- if or $zones $external }}
  {{- range $i := until (int $.Values.replicas) }}
  {{ include "tidewire.name" $ }}-{{ $i }}.yaml: |
    {{- include "tidewire.file" $ | nindent 4 }}
    {{- if and (lt $i (len $zones)) (index $zones $i) }}
    node.zone: {{ index $zones $i | quote }}
    {{- end }}
    {{- if $external }}
    listen-external: ":7430"
    advertise-external: {{ (index $external $i).tidewire | quote }}
    {{- with (index $external $i).nats }}
    nats.listen-external: ":4230"
    nats.advertise-external: {{ quote . }}
    {{- end }}
    {{- end }}
  {{- end }}
  {{- end }}
