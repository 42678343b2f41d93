{{- /* With --reuse-values, a release of an older chart lacks the values auth, apply and insecure. */}}

{{- /* Fails unless the user has chosen either certificates or no authentication. */}}
{{- define "tidewire.requireChoice" -}}
{{- if and .Values.tls.secret .Values.insecure -}}
  {{- fail "tls.secret and insecure=true exclude each other: to turn authentication on, add --set insecure=false" -}}
{{- else if or .Values.tls.secret .Values.insecure -}}
{{- else if .Release.IsUpgrade -}}
  {{- fail "this upgrade has neither tls.secret nor insecure=true, so nothing was changed. If the release runs without certificates, everybody who reaches it may do everything: to keep that, add --set insecure=true. To turn authentication on, stop all pods and set tls.secret, as \"Certificates\" in docs/guides/kubernetes.md shows. If the release has certificates, add --reset-then-reuse-values" -}}
{{- else -}}
  {{- fail "set tls.secret to a secret with the certificate of the nodes, as \"Certificates\" in docs/guides/kubernetes.md shows. Or add --set insecure=true, with which everybody who reaches the nodes may do everything" -}}
{{- end -}}
{{- end }}

{{- /* the audience of service account tokens for this release. A token for one release is worthless at another, and at the API server */}}
{{- define "tidewire.audience" -}}
{{ (.Values.auth).audience | default (printf "%s.%s.svc" (include "tidewire.name" .) .Release.Namespace) }}
{{- end }}

{{- /*
Adds the issuer of service accounts to the issuers in .config. .chart is the context of the chart.

The issuer has no url, so a node takes it from its own token. The keys come from the API server, which has them even if the issuer is elsewhere.
*/}}
{{- define "tidewire.trustServiceAccounts" -}}
{{- $values := .chart.Values -}}
{{- if not $values.tls.secret }}{{ fail "auth.serviceAccounts needs tls.secret: nodes without certificates check no token" }}{{ end -}}
{{- $issuers := list (dict
  "prefix" "k8s"
  "audience" (list (include "tidewire.audience" .chart))
  "keys" (print ($values.auth.apiServer | default "https://kubernetes.default.svc" | trimSuffix "/") "/openid/v1/jwks")
  "ca" "/etc/tidewire/kubernetes/ca.crt"
  "token-file" "/etc/tidewire/kubernetes/token"
  "groups-claim" "/kubernetes.io/namespace") -}}
{{- $auth := get .config "auth" | default dict -}}
{{- range compact (list (get .config "auth.issuers") (get $auth "issuers")) -}}
  {{- if not (kindIs "slice" .) }}{{ fail "config.auth.issuers must be a list: put a - before the first key of each issuer" }}{{ end -}}
  {{- $issuers = concat $issuers . -}}
{{- end -}}
{{- if not (unset $auth "issuers") }}{{ $_ := unset .config "auth" }}{{ end -}}
{{- $_ := set .config "auth.issuers" $issuers -}}
{{- end }}

{{- /* the source of a volume with ca.crt of the secret .secret, and a service account token for .audience */}}
{{- define "tidewire.tokenVolume" -}}
projected:
  defaultMode: 0440
  sources:
    - serviceAccountToken: {path: token, audience: {{ quote .audience }}, expirationSeconds: 600}
    - secret: {name: {{ .secret }}, items: [{key: ca.crt, path: ca.crt}]}
{{- end }}
