{{- if (.Values.apply).file }}
{{- $name := include "tidewire.name" . }}
{{- $apply := .Values.apply }}
{{- $service := printf "%s.%s.svc" $name .Release.Namespace }}
{{- $login := list }}
{{- if and $apply.secret $apply.serviceAccount }}
{{- fail "apply: set either secret or serviceAccount, and the other one to \"\"" }}
{{- else if $apply.serviceAccount }}
{{- if not (.Values.auth).serviceAccounts }}{{ fail "apply.serviceAccount needs auth.serviceAccounts" }}{{ end }}
{{- $login = list "--ca=/etc/tidewire/client/ca.crt" "--token-file=/etc/tidewire/client/token" }}
{{- else if $apply.secret }}
{{- if not .Values.tls.secret }}{{ fail "apply.secret: leave it out, because the nodes have no certificates" }}{{ end }}
{{- $login = list "--certs=/etc/tidewire/client" }}
{{- else if .Values.tls.secret }}
{{- fail "apply.secret: the nodes have certificates, so the Job needs the certificate of an administrator" }}
{{- end }}
{{- /*
A new stream gets no more replicas than the cluster has nodes. So the Job waits for all pods if some are new. Otherwise one ready pod is enough,
so that an ACL can change while a pod is down.
*/}}
{{- $awaited := print $service ":7421" }}
{{- if lt (lookup "apps/v1" "StatefulSet" .Release.Namespace $name | dig "spec" "replicas" 0 | int) (int .Values.replicas) }}
{{- $awaited = include "tidewire.nodes" . | replace ":7420" ":7421" }}
{{- end }}
{{- $wait := list "health" (printf "--wait=%ds" (int ($apply.waitSeconds | default 240))) (print "--server=" $awaited) }}
{{- $run := list "apply" "--file=/etc/tidewire/apply/apply.yaml" (printf "--server=%s:7420,%s:7421" $service $service) }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-apply
  labels: {{- include "tidewire.labels" . | nindent 4 }}
data:
  apply.yaml: {{ kindIs "string" $apply.file | ternary $apply.file (toYaml $apply.file) | toJson }}
---
# Helm waits for a hook also without --wait, and fails if the hook fails.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-apply
  labels: {{- include "tidewire.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: post-install,post-upgrade
    helm.sh/hook-delete-policy: before-hook-creation
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 2  # a node may restart during a run
  ttlSecondsAfterFinished: 86400  # helm uninstall does not delete a hook
  template:
    metadata:
      labels:  # not those of the nodes, or the services would lead here
        app.kubernetes.io/name: tidewire-apply
        app.kubernetes.io/instance: {{ .Release.Name }}
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      enableServiceLinks: false
      {{- with $apply.serviceAccount }}
      serviceAccountName: {{ . }}
      {{- end }}
      {{- with .Values.image.pullSecrets }}
      imagePullSecrets: {{ range . }}
        - name: {{ . }}{{ end }}
      {{- end }}
      {{- with .Values.nodeSelector }}
      nodeSelector: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations: {{- toYaml . | nindent 8 }}
      {{- end }}
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      {{- range list (list "initContainers" "wait" (concat $wait $login)) (list "containers" "apply" (concat $run $login ($apply.args | default list))) }}
      {{ index . 0 }}:
        - name: {{ index . 1 }}
          image: {{ include "tidewire.image" $ }}
          imagePullPolicy: {{ include "tidewire.pullPolicy" $ }}
          args: {{- index . 2 | toYaml | nindent 12 }}
          terminationMessagePolicy: FallbackToLogsOnError
          resources: {{- toYaml ($apply.resources | default dict) | nindent 12 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: file, mountPath: /etc/tidewire/apply, readOnly: true}
            {{- if $login }}
            - {name: client, mountPath: /etc/tidewire/client, readOnly: true}
            {{- end }}
      {{- end }}
      volumes:
        - name: file
          configMap: {name: {{ $name }}-apply}
        {{- if $apply.serviceAccount }}
        - name: client
          {{- include "tidewire.tokenVolume" (dict "secret" .Values.tls.secret "audience" (include "tidewire.audience" .)) | nindent 10 }}
        {{- else if $apply.secret }}
        - name: client
          secret: {secretName: {{ $apply.secret }}, defaultMode: 0440}
        {{- end }}
{{- end }}
