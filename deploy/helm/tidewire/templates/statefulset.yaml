{{- include "tidewire.requireChoice" . }}{{/* before the check of the pods, whose advice would not help */}}
{{- $name := include "tidewire.name" . }}
{{- $pod := include "tidewire.pod" . }}
{{- $perPod := print (join "," (.Values.zone).pods) (join "," (.Values.external).addresses) (join "," (.Values.external).natsAddresses) }}
{{- $checksum := list $pod (include "tidewire.config" .) (include "tidewire.ownHosts" .) (toYaml .Values.podLabels) (toYaml .Values.podAnnotations) $perPod | join "\n" | sha256sum | trunc 16 }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- include "tidewire.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ $name }}-nodes
  selector:
    matchLabels: {{- include "tidewire.selector" . | nindent 6 }}
  # Nodes need each other to become ready, so all start at once.
  podManagementPolicy: Parallel
  {{- if eq (.Values.updateStrategy | default "RollingUpdate") "OnDelete" }}
  updateStrategy: {type: OnDelete}
  {{- else }}
  {{- include "tidewire.refuseSecondStop" (dict "chart" . "checksum" $checksum) }}
  # Without a partition, a pod that is deleted during an update or a rollback would get its previous template again.
  updateStrategy: {type: RollingUpdate, rollingUpdate: {partition: 0}}
  {{- end }}
  template:
    metadata:
      labels: {{- include "tidewire.selector" . | nindent 8 }}
        {{- with .Values.podLabels }}{{ toYaml . | nindent 8 }}{{ end }}
      annotations:
        tidewire/checksum: {{ quote $checksum }}  # of the template and the settings, so changed settings restart the nodes
        {{- with .Values.podAnnotations }}{{ toYaml . | nindent 8 }}{{ end }}
    spec: {{- $pod | nindent 6 }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ . }}
        {{- end }}
        resources: {requests: {storage: {{ .Values.persistence.size }}}}
