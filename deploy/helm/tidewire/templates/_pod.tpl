{{- /* the spec of a node's pod. It does not depend on the number of replicas, so scaling restarts nothing */}}
{{- define "tidewire.pod" -}}
{{- $name := include "tidewire.name" . -}}
{{- $port := dict "port" "admin" "scheme" (include "tidewire.scheme" .) -}}
{{- /* With --reuse-values, a release of an older chart lacks these two values. */ -}}
{{- $wait := hasKey .Values "stopWaitSeconds" | ternary .Values.stopWaitSeconds 300 | int -}}
{{- $zone := .Values.zone | default (dict "from" "metadata.labels['topology.kubernetes.io/zone']") -}}
{{- $clientSecret := and .Values.tls.secret .Values.tls.clientSecret -}}
{{- if and .Values.tls.secret (not $clientSecret) }}{{ $wait = 0 }}{{ end -}}
automountServiceAccountToken: false
enableServiceLinks: false  # their variables look like settings
{{- with .Values.serviceAccount }}
serviceAccountName: {{ . }}
{{- end }}
{{- with .Values.priorityClassName }}
priorityClassName: {{ . }}
{{- end }}
{{- with .Values.image.pullSecrets }}
imagePullSecrets: {{ range . }}
  - name: {{ . }}{{ end }}
{{- end }}
securityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
# The grace period includes the wait for can-stop. On SIGTERM a node first hands its leaderships over, so clients notice nothing.
terminationGracePeriodSeconds: {{ add $wait .Values.terminationSeconds }}
{{- with .Values.nodeSelector }}
nodeSelector: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.tolerations }}
tolerations: {{- toYaml . | nindent 2 }}
{{- end }}
{{- $hosts := .Values.spread.hosts }}
{{- if ne $hosts "none" }}
affinity:
  podAntiAffinity:
    {{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" (include "tidewire.selector" . | fromYaml)) }}
    {{- if eq $hosts "required" }}
    requiredDuringSchedulingIgnoredDuringExecution: {{- list $term | toYaml | nindent 6 }}
    {{- else }}
    preferredDuringSchedulingIgnoredDuringExecution: {{- list (dict "weight" 100 "podAffinityTerm" $term) | toYaml | nindent 6 }}
    {{- end }}
{{- end }}
{{- if ne .Values.spread.zones "none" }}
topologySpreadConstraints:
  - topologyKey: topology.kubernetes.io/zone
    maxSkew: 1
    whenUnsatisfiable: {{ if eq .Values.spread.zones "required" }}DoNotSchedule{{ else }}ScheduleAnyway{{ end }}
    labelSelector:
      matchLabels: {{- include "tidewire.selector" . | nindent 8 }}
{{- end }}
containers:
  - name: tidewire
    image: {{ include "tidewire.image" . }}
    imagePullPolicy: {{ include "tidewire.pullPolicy" . }}
    args: [server, --config, "/etc/tidewire/config/{{ if or $zone.pods (.Values.external).addresses }}$(POD_NAME){{ else }}tidewire{{ end }}.yaml", --advertise, "$(POD_NAME).{{ $name }}-nodes.{{ .Release.Namespace }}.svc:7420"]
    env:
      - name: POD_NAME
        valueFrom: {fieldRef: {fieldPath: metadata.name}}
      - name: TIDEWIRE_CLUSTER_SECRET
        valueFrom: {secretKeyRef: {name: {{ include "tidewire.clusterSecret" . }}, key: cluster.secret}}
      {{- if and $zone.from (not $zone.pods) }}
      - name: TIDEWIRE_NODE_ZONE  # empty if the pod lacks the label
        valueFrom: {fieldRef: {fieldPath: {{ quote $zone.from }}}}
      {{- end }}
      {{- with .Values.env }}{{ toYaml . | nindent 6 }}{{ end }}
    ports:
      - {name: tidewire, containerPort: 7420}
      - {name: gossip, containerPort: 7420, protocol: UDP}
      - {name: admin, containerPort: 7421}
      {{- if .Values.nats.enabled }}
      - {name: nats, containerPort: 4222}
      {{- end }}
      {{- if (.Values.external).addresses }}
      - {name: tidewire-ext, containerPort: 7430}
      {{- end }}
      {{- if (.Values.external).natsAddresses }}
      - {name: nats-ext, containerPort: 4230}
      {{- end }}
    {{- if $wait }}
    # The node keeps working until the cluster can do without it. It asks the pods that stay. If no pod stays, as in an uninstall, the name of the
    # service does not resolve and the command ends. Kubernetes stops the node when the command ends, whatever its exit code is.
    lifecycle:
      preStop:
        exec:
          command:
            - tidewire
            - cluster
            - can-stop
            - self
            - --allow-few-replicas
            - --wait={{ $wait }}s
            - --server={{ $name }}-ready.{{ .Release.Namespace }}.svc:7421
            {{- if $clientSecret }}
            - --certs=/etc/tidewire/client
            {{- end }}
    {{- end }}
    # /livez answers as soon as the node has recovered its data, also while it waits for other nodes. So only a node that hangs is restarted.
    startupProbe:
      httpGet: {{- toYaml (merge (dict "path" "/livez") $port) | nindent 8 }}
      periodSeconds: 2
      failureThreshold: {{ max 1 (div (int .Values.startupSeconds) 2) }}
      terminationGracePeriodSeconds: {{ .Values.terminationSeconds }}
    livenessProbe:
      httpGet: {{- toYaml (merge (dict "path" "/livez") $port) | nindent 8 }}
      periodSeconds: 10
      timeoutSeconds: 5
      failureThreshold: 6
      terminationGracePeriodSeconds: {{ .Values.terminationSeconds }}  # a node that hangs does not get the time to wait for can-stop
    # With ?replicas, a node that has started is ready only when it has the records that it has missed. An update or a drain waits for that before
    # it deletes the next pod.
    readinessProbe:
      httpGet: {{- toYaml (merge (dict "path" "/readyz?replicas") $port) | nindent 8 }}
      periodSeconds: 5
      timeoutSeconds: 5
      failureThreshold: 2
    resources: {{- toYaml .Values.resources | nindent 6 }}
    securityContext:
      allowPrivilegeEscalation: false
      readOnlyRootFilesystem: true
      capabilities: {drop: [ALL]}
    volumeMounts:
      - {name: data, mountPath: /var/lib/tidewire}
      - {name: config, mountPath: /etc/tidewire/config, readOnly: true}
      {{- if .Values.tls.secret }}
      - {name: certs, mountPath: /etc/tidewire/certs, readOnly: true}
      {{- end }}
      {{- if $clientSecret }}
      - {name: client, mountPath: /etc/tidewire/client, readOnly: true}
      {{- end }}
      {{- if (.Values.auth).serviceAccounts }}
      - {name: kubernetes, mountPath: /etc/tidewire/kubernetes, readOnly: true}
      {{- end }}
      {{- if (.Values.auth).configMap }}
      - {name: issuers, mountPath: /etc/tidewire/issuers, readOnly: true}
      {{- end }}
volumes:
  - name: config
    configMap: {name: {{ $name }}}
  {{- with .Values.tls.secret }}
  - name: certs
    secret: {secretName: {{ . }}, defaultMode: 0440}
  {{- end }}
  {{- with $clientSecret }}
  - name: client
    secret: {secretName: {{ . }}, defaultMode: 0440}
  {{- end }}
  {{- if (.Values.auth).serviceAccounts }}
  - name: kubernetes  # with these, the node asks the API server for its keys
    projected:
      defaultMode: 0440
      sources:
        - serviceAccountToken: {path: token}
        - configMap: {name: kube-root-ca.crt, items: [{key: ca.crt, path: ca.crt}]}
  {{- end }}
  {{- with (.Values.auth).configMap }}
  - name: issuers
    configMap: {name: {{ . }}}
  {{- end }}
{{- end }}
