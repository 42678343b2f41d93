{{- $name := include "tidewire.name" . }}
{{- $type := (.Values.external).type | default "LoadBalancer" }}
{{- range $i, $addresses := (include "tidewire.external" . | fromJson).pods }}
---
# Leads outside clients to one pod, also while it is not ready: it may still lead partitions.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-{{ $i }}-external
  labels: {{- include "tidewire.labels" $ | nindent 4 }}
  {{- with $.Values.external.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ $type }}
  publishNotReadyAddresses: true
  selector: {{- include "tidewire.selector" $ | nindent 4 }}
    statefulset.kubernetes.io/pod-name: {{ $name }}-{{ $i }}
  ports:
    {{- range $protocol, $address := $addresses }}
    {{- $port := splitList ":" $address | last }}
    - {name: {{ $protocol }}, port: {{ $port }}, targetPort: {{ $protocol }}-ext{{ if eq $type "NodePort" }}, nodePort: {{ $port }}{{ end }}}
    {{- end }}
{{- end }}
