{{- if .Values.backup.enabled }}
{{- $name := include "tidewire.name" . }}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $name }}-backup
  labels: {{- include "tidewire.labels" . | nindent 4 }}
spec:
  schedule: {{ .Values.backup.schedule | quote }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      template:
        metadata:
          labels:  # not those of the nodes, or the services would lead here
            app.kubernetes.io/name: tidewire-backup
            app.kubernetes.io/instance: {{ .Release.Name }}
        spec:
          restartPolicy: Never
          automountServiceAccountToken: false
          enableServiceLinks: false
          {{- with .Values.serviceAccount }}
          serviceAccountName: {{ . }}
          {{- end }}
          {{- with .Values.image.pullSecrets }}
          imagePullSecrets: {{ range . }}
            - name: {{ . }}{{ end }}
          {{- end }}
          securityContext:
            runAsNonRoot: true
            runAsUser: 65532
            runAsGroup: 65532
            seccompProfile: {type: RuntimeDefault}
          containers:
            - name: backup
              image: {{ include "tidewire.image" . }}
              imagePullPolicy: {{ include "tidewire.pullPolicy" . }}
              args: {{- concat (list "backup" "create" (required "backup.to: say where the backup goes, for example s3://bucket/prefix" .Values.backup.to) "--server" (printf "%s.%s.svc:7420,%s.%s.svc:7421" $name .Release.Namespace $name .Release.Namespace)) (list "--keep" (toString .Values.backup.keep)) .Values.backup.args | toYaml | nindent 16 }}
              {{- with .Values.backup.secret }}
              envFrom: [{secretRef: {name: {{ . }}}}]
              {{- end }}
              resources: {{- toYaml .Values.backup.resources | nindent 16 }}
              securityContext:
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities: {drop: [ALL]}
{{- end }}
