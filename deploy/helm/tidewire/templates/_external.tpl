{{- /* The external addresses of the pods, as JSON: {"pods": [{"tidewire": "host:port", "nats": "host:port"}]}. */}}
{{- define "tidewire.external" -}}
{{- $addresses := (.Values.external).addresses | default list -}}
{{- $nats := (.Values.external).natsAddresses | default list -}}
{{- $all := concat $addresses $nats -}}
{{- if ne (len $all) (len (uniq $all)) }}{{ fail "external: an address is there twice, but each must lead to one port of one pod" }}{{ end -}}
{{- if and $nats (not (and $addresses .Values.nats.enabled)) }}{{ fail "external.natsAddresses needs external.addresses and nats.enabled" }}{{ end -}}
{{- range $key, $list := dict "addresses" $addresses "natsAddresses" $nats }}
{{- if and $list (lt (len $list) (int $.Values.replicas)) }}
{{- fail (printf "external.%s: give an address for each of the %d pods" $key (int $.Values.replicas)) }}
{{- end }}
{{- end -}}
{{- $pods := list -}}
{{- if $addresses }}
{{- range $i := until (int .Values.replicas) }}
{{- $pod := dict "tidewire" (index $addresses $i) -}}
{{- if $nats }}{{ $_ := set $pod "nats" (index $nats $i) }}{{ end -}}
{{- $pods = append $pods $pod -}}
{{- end }}
{{- end -}}
{{- toJson (dict "pods" $pods) -}}
{{- end }}

{{- /* The flags of `tidewire cert node` for all hosts to which clients connect. */}}
{{- define "tidewire.certHosts" -}}
{{- $name := include "tidewire.name" . -}}
{{- $hosts := list (printf "%s.%s.svc" $name .Release.Namespace) (printf "'*.%s-nodes.%s.svc'" $name .Release.Namespace) -}}
{{- range (include "tidewire.external" . | fromJson).pods }}
{{- range . }}{{ $hosts = append $hosts (regexReplaceAll ":[0-9]+$" . "" | trimAll "[]") }}{{ end }}
{{- end -}}
--host {{ uniq $hosts | join " --host " }}
{{- end }}
