{{- /* name of the StatefulSet, its pods and the service for clients */}}
{{- define "tidewire.name" -}}
{{- $name := .Release.Name -}}
{{- if not (contains "tidewire" $name) }}{{ $name = printf "%s-tidewire" $name }}{{ end -}}
{{- trunc 45 $name | trimSuffix "-" -}}
{{- end }}

{{- define "tidewire.selector" -}}
app.kubernetes.io/name: tidewire
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}

{{- define "tidewire.labels" -}}
{{ include "tidewire.selector" . }}
app.kubernetes.io/version: {{ .Values.image.tag | default .Chart.AppVersion | replace "+" "-" | trunc 63 | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ .Chart.Name }}-{{ .Chart.Version | replace "+" "_" }}
{{- end }}

{{- define "tidewire.image" -}}
{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion | replace "+" "-" }}
{{- end }}

{{- /* localhost/tidewire is in no registry: a pull would trust whatever listens on the machine */}}
{{- define "tidewire.pullPolicy" -}}
{{ eq .Values.image.repository "localhost/tidewire" | ternary "Never" .Values.image.pullPolicy }}
{{- end }}

{{- define "tidewire.clusterSecret" -}}
{{ .Values.clusterSecret | default (printf "%s-cluster" (include "tidewire.name" .)) }}
{{- end }}

{{- /* address of each node: it stays the same when the pod moves */}}
{{- define "tidewire.nodes" -}}
{{- $name := include "tidewire.name" . -}}
{{- $nodes := list -}}
{{- range until (int .Values.replicas) }}{{ $nodes = append $nodes (printf "%s-%d.%s-nodes.%s.svc:7420" $name . $name $.Release.Namespace) }}{{ end -}}
{{- join "," $nodes -}}
{{- end }}

{{- /* the file tidewire.yaml: the settings of the user, and those of the chart */}}
{{- define "tidewire.config" -}}
{{- $config := deepCopy .Values.config -}}
{{- if hasKey $config "insecure" }}{{ fail "config: leave out insecure: the chart sets it from its own value insecure" }}{{ end -}}
{{- range list "listen" "advertise" "data" "certs" "join" "replace" "token" "admin.listen" "nats.listen" "cluster.nodes" "cluster.secret" "node.zone" "advertise-external" "listen-external" "nats.advertise-external" "nats.listen-external" }}
{{- $parts := splitList "." . -}}
{{- $at := $config -}}
{{- if eq (len $parts) 2 }}{{ $at = get $config (first $parts) | default dict }}{{ end -}}
{{- if or (hasKey $config .) (hasKey $at (last $parts)) }}{{ fail (printf "config: leave out %s: the chart sets it" .) }}{{ end -}}
{{- end -}}
{{- if .Values.insecure }}{{/* tidewire.hosts has them */ -}}
{{- $_ := unset $config "console.hosts" -}}
{{- if not (unset (get $config "console" | default dict) "hosts") }}{{ $_ := unset $config "console" }}{{ end -}}
{{- end -}}
{{- if (.Values.auth).serviceAccounts }}{{ include "tidewire.trustServiceAccounts" (dict "chart" . "config" $config) }}{{ end -}}
{{- toYaml $config -}}
{{- end }}

{{- /* the host names that the user has given, separated by commas */}}
{{- define "tidewire.ownHosts" -}}
{{- $given := list (get .Values.config "console.hosts") (get (get .Values.config "console" | default dict) "hosts") -}}
{{- without (compact $given) "none" | join "," -}}
{{- end }}

{{- /* the names under which a node without certificates serves HTTP: each form of the name of each service and pod, and the user's */}}
{{- define "tidewire.hosts" -}}
{{- $name := include "tidewire.name" . -}}
{{- $short := list $name (print $name "-nodes") (print $name "-ready") -}}
{{- range until (int .Values.replicas) -}}
  {{- $short = append $short (printf "%s-%d.%s-nodes" $name . $name) -}}
  {{- if ($.Values.external).addresses }}{{ $short = append $short (printf "%s-%d-external" $name .) }}{{ end -}}
{{- end -}}
{{- $hosts := list -}}
{{- range $short -}}
  {{- $long := printf "%s.%s" . $.Release.Namespace -}}
  {{- $hosts = concat $hosts (list . $long (print $long ".svc") (print $long ".svc.cluster.local")) -}}
{{- end -}}
{{- append $hosts (include "tidewire.ownHosts" .) | compact | join "," -}}
{{- end }}

{{- define "tidewire.scheme" -}}
{{ if .Values.tls.secret }}HTTPS{{ else }}HTTP{{ end }}
{{- end }}
