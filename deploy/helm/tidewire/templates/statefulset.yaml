{{- $name := include "tidewire.name" . }}
{{- $port := dict "port" "admin" "scheme" (include "tidewire.scheme" .) }}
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
  # Nodes need each other to become ready, so all start at once. An update still restarts one node at a time, and waits until it is ready.
  podManagementPolicy: Parallel
  updateStrategy: {type: RollingUpdate}
  template:
    metadata:
      labels: {{- include "tidewire.selector" . | nindent 8 }}
        {{- with .Values.podLabels }}{{ toYaml . | nindent 8 }}{{ end }}
      annotations:
        tidewire/config: {{ include "tidewire.config" . | sha256sum | trunc 16 | quote }}  # changed settings restart the nodes
        {{- with .Values.podAnnotations }}{{ toYaml . | nindent 8 }}{{ end }}
    spec:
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
      # On SIGTERM a node first hands its leaderships over, so clients notice nothing.
      terminationGracePeriodSeconds: {{ .Values.terminationSeconds }}
      {{- with .Values.nodeSelector }}
      nodeSelector: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- $hosts := .Values.spread.hosts }}
      {{- if ne $hosts "none" }}
      affinity:
        podAntiAffinity:
          {{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" (include "tidewire.selector" . | fromYaml)) }}
          {{- if eq $hosts "required" }}
          requiredDuringSchedulingIgnoredDuringExecution: {{- list $term | toYaml | nindent 12 }}
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution: {{- list (dict "weight" 100 "podAffinityTerm" $term) | toYaml | nindent 12 }}
          {{- end }}
      {{- end }}
      {{- if ne .Values.spread.zones "none" }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: {{ if eq .Values.spread.zones "required" }}DoNotSchedule{{ else }}ScheduleAnyway{{ end }}
          labelSelector:
            matchLabels: {{- include "tidewire.selector" . | nindent 14 }}
      {{- end }}
      containers:
        - name: tidewire
          image: {{ include "tidewire.image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args: [server, --config, /etc/tidewire/config/tidewire.yaml, --advertise, "$(POD_NAME).{{ $name }}-nodes.{{ .Release.Namespace }}.svc:7420"]
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: TIDEWIRE_CLUSTER_SECRET
              valueFrom: {secretKeyRef: {name: {{ include "tidewire.clusterSecret" . }}, key: cluster.secret}}
            {{- with .Values.env }}{{ toYaml . | nindent 12 }}{{ end }}
          ports:
            - {name: tidewire, containerPort: 7420}
            - {name: gossip, containerPort: 7420, protocol: UDP}
            - {name: admin, containerPort: 7421}
            {{- if .Values.nats.enabled }}
            - {name: nats, containerPort: 4222}
            {{- end }}
          # /livez answers as soon as the node has recovered its data, also while it waits for other nodes. So only a node that hangs is restarted.
          startupProbe:
            httpGet: {{- toYaml (merge (dict "path" "/livez") $port) | nindent 14 }}
            periodSeconds: 2
            failureThreshold: {{ max 1 (div (int .Values.startupSeconds) 2) }}
          livenessProbe:
            httpGet: {{- toYaml (merge (dict "path" "/livez") $port) | nindent 14 }}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # With ?replicas, a node that has started is ready only when it has the records that it has missed. Updates and drains wait for that, so a
          # majority of each partition always stays.
          readinessProbe:
            httpGet: {{- toYaml (merge (dict "path" "/readyz?replicas") $port) | nindent 14 }}
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 2
          resources: {{- toYaml .Values.resources | nindent 12 }}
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
      volumes:
        - name: config
          configMap: {name: {{ $name }}}
        {{- with .Values.tls.secret }}
        - name: certs
          secret: {secretName: {{ . }}, defaultMode: 0440}
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ . }}
        {{- end }}
        resources: {requests: {storage: {{ .Values.persistence.size }}}}
