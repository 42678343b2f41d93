{{- /* An upgrade with --reuse-values may lack these values. */}}
{{- if (.Values.mirror).enabled }}
{{- $name := include "tidewire.name" . }}
{{- $mirror := .Values.mirror }}
{{- $selector := dict "app.kubernetes.io/name" "tidewire-mirror" "app.kubernetes.io/instance" .Release.Name }}
{{- $service := printf "%s.%s.svc" $name .Release.Namespace }}
{{- $args := list "mirror" (empty $mirror.streams | ternary "--all" (print "--streams=" (join "," $mirror.streams))) }}
{{- $args = append $args (print "--from=" (required "mirror.from: give the addresses of the source, such as primary.example.org:7420" $mirror.from)) }}
{{- $args = append $args (printf "--to=%s:7420,%s:7421" $service $service) }}
{{- if $mirror.access }}{{ $args = append $args "--access" }}{{ end }}
{{- if $mirror.metrics }}{{ $args = append $args "--metrics=:9420" }}{{ end }}
{{- if and .Values.tls.secret (not ($mirror.target).secret) }}
{{- fail "mirror.target.secret: the nodes have certificates, so the mirror needs credentials for them" }}
{{- end }}
{{- $secrets := dict }}
{{- range $side, $flag := dict "source" "--from-" "target" "--" }}
{{- $login := get $mirror $side | default dict }}
{{- if and $login.audience (or $login.tokenKey (not $login.secret) (not $mirror.serviceAccount)) }}
{{- fail (printf "mirror.%s.audience needs mirror.serviceAccount and a secret with ca.crt, and excludes tokenKey" $side) }}
{{- end }}
{{- if $login.secret }}
{{- $_ := set $secrets $side $login }}
{{- $args = append $args (printf "%scerts=/etc/tidewire/%s" $flag $side) }}
{{- with empty $login.audience | ternary $login.tokenKey "token" }}{{ $args = append $args (printf "%stoken-file=/etc/tidewire/%s/%s" $flag $side .) }}{{ end }}
{{- else if $login.tokenKey }}
{{- fail (printf "mirror.%s.secret: name the secret that has the token" $side) }}
{{- end }}
{{- end }}
{{- range $mirror.args }}
{{- if regexMatch "^(--(save|yes|once)(=|$)|-y$)" . }}
{{- fail (printf "mirror.args: leave out %s: Kubernetes restarts the process, so it must not replace streams or end early" .) }}
{{- end }}
{{- end }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}-mirror
  labels: {{- include "tidewire.labels" . | nindent 4 }}
spec:
  replicas: 1  # a second one during an update does no harm
  selector:
    matchLabels: {{- toYaml $selector | nindent 6 }}
  template:
    metadata:
      # not those of the nodes, or the services would lead here
      labels: {{- toYaml $selector | nindent 8 }}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      {{- with $mirror.serviceAccount }}
      serviceAccountName: {{ . }}
      {{- end }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ . }}
      {{- end }}
      {{- with .Values.image.pullSecrets }}
      imagePullSecrets: {{ range . }}
        - name: {{ . }}{{ end }}
      {{- end }}
      # The process stores nothing, so it need not wait five minutes for a machine that has failed.
      tolerations:
        - {key: node.kubernetes.io/unreachable, operator: Exists, effect: NoExecute, tolerationSeconds: 10}
        - {key: node.kubernetes.io/not-ready, operator: Exists, effect: NoExecute, tolerationSeconds: 10}
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      containers:
        # After a promotion the process exits with 0. Kubernetes restarts it until mirror.enabled is false, and it exits again.
        - name: mirror
          image: {{ include "tidewire.image" . }}
          imagePullPolicy: {{ include "tidewire.pullPolicy" . }}
          args: {{- concat $args ($mirror.args | default list) | toYaml | nindent 12 }}
          {{- if $mirror.metrics }}
          ports: [{name: metrics, containerPort: 9420}]
          {{- end }}
          resources: {{- toYaml $mirror.resources | nindent 12 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            {{- range $side, $_ := $secrets }}
            - {name: {{ $side }}, mountPath: /etc/tidewire/{{ $side }}, readOnly: true}
            {{- end }}
      volumes:
        {{- range $side, $login := $secrets }}
        - name: {{ $side }}
          {{- if $login.audience }}
          {{- include "tidewire.tokenVolume" $login | nindent 10 }}
          {{- else }}
          secret: {secretName: {{ $login.secret }}, defaultMode: 0440}
          {{- end }}
        {{- end }}
{{- if and $mirror.metrics .Values.serviceMonitor.enabled }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-mirror
  labels: {{- toYaml $selector | nindent 4 }}
spec:
  clusterIP: None
  selector: {{- toYaml $selector | nindent 4 }}
  ports: [{name: metrics, port: 9420, targetPort: metrics}]
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $name }}-mirror
  labels: {{- include "tidewire.labels" . | nindent 4 }}
    {{- with .Values.serviceMonitor.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  selector:
    matchLabels: {{- toYaml $selector | nindent 6 }}
  endpoints: [{port: metrics, interval: {{ .Values.serviceMonitor.interval }}}]
{{- end }}
{{- end }}
