{{- if not .Values.clusterSecret }}
{{- $name := include "tidewire.clusterSecret" . }}
{{- $old := lookup "v1" "Secret" .Release.Namespace $name }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  labels: {{- include "tidewire.labels" . | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep  # the volumes stay as well
immutable: true  # a new secret would keep restarted nodes out of their cluster
data:
  cluster.secret: {{ if $old }}{{ index $old.data "cluster.secret" }}{{ else }}{{ randAlphaNum 40 | b64enc }}{{ end }}
{{- end }}
