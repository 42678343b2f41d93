# The part "identity" of test.sh, which has the functions. It runs docs/guides/kubernetes-identity.md with tokens of the
# cluster's own API server. The issuer of that cluster is external, and does not exist.
page=kubernetes-identity.md
for file in values.yaml checkout.yaml standby.yaml; do
	saved $page $file | sed 's|^  serviceAccounts: true$|&\n  apiServer: https://10.240.0.1:6443|' >$file
done
server=(--server tidewire.default.svc:7420,tidewire.default.svc:7421)
admin() { tidewire "$@" "${server[@]}" --certs certs; }
with() { timeout 60 tidewire "${@:2}" "${server[@]}" --ca certs/ca.crt --token-file "$1"; } # with TOKEN_FILE COMMAND...
token() { kubectl create token "$2" --namespace "$1" "${@:3}"; }                            # token NAMESPACE NAME FLAG...
upgrade() { helm upgrade tidewire $chart --reset-then-reuse-values "$@"; }
audience=(--audience tidewire.default.svc)

say "the guide: the Job applies the values, and an application publishes"
guide "Install" "The application"
admin export >applied
for line in 'replicas: 3' 'max_age: 30d' 'billing:' 'publish_bytes: 10MiB'; do grep -qF "$line" applied || fail "no $line in $(cat applied)"; done
guide "The application" "Which tokens the nodes accept"
helm get notes tidewire | sed -n '/create configmap/s/NAMESPACE$/billing/p' | bash
kubectl get configmap tidewire-ca --namespace billing -o 'jsonpath={.data.ca\.crt}' | cmp - certs/ca.crt

say "a token needs the audience and an ACL"
token shop checkout >default.token
refused "is for the audience" with default.token pub orders.new x
token shop checkout --audience standby-tidewire.default.svc >other.token
refused "is for the audience" with other.token pub orders.new x
token shop checkout "${audience[@]}" >checkout.token
with checkout.token pub orders.new x
kubectl create serviceaccount worker --namespace shop
token shop worker "${audience[@]}" >stranger.token
refused "k8s:system:serviceaccount:shop:worker may not publish" with stranger.token pub orders.new x

say "the namespace is the group"
refused "may not read" with stranger.token sub 'orders.>' --from first --count 1
within 30 token billing default
token billing default "${audience[@]}" >billing.token
with billing.token sub 'orders.>' --from first --count 1
refused "may not publish" with billing.token pub orders.new x

say "a command outlives its first token if the file is replaced"
# The API server issues no token for less than ten minutes. shorten signs a copy with the key of this test's cluster.
shorten() { # shorten FILE SECONDS
	local signed
	url64() { basenc --base64url --wrap 0 | tr -d =; }
	signed=$(cut -d . -f 1 "$1").$(jq -cjR "split(\".\")[1] | gsub(\"-\"; \"+\") | gsub(\"_\"; \"/\") | @base64d | fromjson |
		.iat = (now | floor) | .exp = .iat + $2" "$1" | url64)
	echo "$signed.$(printf %s "$signed" | openssl dgst -sha256 -sign "$TW_KUBE_DIR/pki/sa.key" | url64)"
}
shorten billing.token 20 | tee first.token >current.token
tidewire sub 'orders.>' --from first "${server[@]}" --ca certs/ca.crt --token-file current.token >got 2>sub.log &
within 30 grep espresso got
mv billing.token current.token
has_expired() { grep "expired" <<<"$(with first.token stream ls --timeout 2s 2>&1)"; }
within 60 has_expired
with checkout.token pub orders.new 'after the expiry'
within 30 grep 'after the expiry' got
kill $!

say "the Job with a service account"
guide "The Job" "A standby's mirror"

say "a wrong file fails the upgrade, and so does a destructive change"
refused "did you mean max_age" upgrade --set apply.file.streams.orders.max_ago=1d
refused "--yes" upgrade --set apply.file.streams.orders.sealed=true
grep -F -- --yes <<<"$(kubectl logs job/tidewire-apply --all-containers)"

say "an upgrade applies a file and prunes while a pod is down"
admin export | grep -v k8s:group:billing >cluster.yaml
take_down tidewire-2
upgrade --set-file apply.file=cluster.yaml --set 'apply.args={--prune,--yes}' >/dev/null
bring_up
kubectl rollout status statefulset/tidewire --timeout 2m
refused "may not read" with current.token sub 'orders.>' --from first --count 1

say "the Job runs during a rolling restart, which the application does not notice"
upgrade --set config.limits.max-requests=600 >/dev/null
kubectl rollout status statefulset/tidewire --timeout 4m
[ "$(kubectl get pod checkout -n shop -o 'jsonpath={.status.containerStatuses[0].restartCount} {.status.phase}')" = "0 Running" ] ||
	fail "the application has ended: $(kubectl logs checkout -n shop --previous)"

say "a standby whose mirror has a service account"
tidewire cert init --certs standby >/dev/null
tidewire cert node tidewire --certs standby --host standby-tidewire.default.svc >/dev/null
kubectl create secret generic standby-certs --from-file=standby/nodes/tidewire
kubectl create secret generic standby-admin --from-file=standby/{ca.crt,client.crt,client.key}
kubectl create serviceaccount mirror
admin acl allow k8s:system:serviceaccount:default:mirror admin '>'
helm install standby $chart --values deploy/helm/values/one-machine.yaml --values standby.yaml >/dev/null
within 120 bash -c "timeout 2 tidewire sub orders.new --from first --server standby-tidewire.default.svc --certs standby | grep espresso"
