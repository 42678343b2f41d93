package main

import (
	"encoding/base64"
	"encoding/hex"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/clitest"
	"github.com/tidewire/tidewire/internal/auth/creds"
	"github.com/tidewire/tidewire/internal/testing/deaf"
)

// TestSecretsStaySecret plants a token, the cluster's secret and private keys, and searches for them in everything that a node and commands
// print: results, errors, logs, metrics, settings, profiles, the arguments of processes, and the dump of a node that is killed with SIGQUIT.
func TestSecretsStaySecret(t *testing.T) {
	_, certs := clitest.Authority(t)
	dir := t.TempDir()
	in := func(name string) string { return filepath.Join(dir, name) }
	const clusterSecret = "planted-secret-of-the-cluster"
	audit := in("audit.json")
	node := spawn(t, `export TIDEWIRE_CLUSTER_SECRET=`+clusterSecret+`; exec "$@"`, "server", "--dev", "--data", in("data"), "--certs", certs,
		"--listen", "127.0.0.1:0", "--log-level", "debug", "--log-audit", audit, "--telemetry-pprof")
	admin := newCLI(t, nil)
	address := node.ready()
	admin.env["TIDEWIRE_SERVER"], admin.env["TIDEWIRE_CERTS"] = address, certs
	text := strings.TrimSpace(admin.ok("token", "create", "shop")) // the only command that prints a secret
	token, err := creds.ParseToken(text)
	if err != nil {
		t.Fatal(err)
	}

	secrets := map[string]string{"the token": token.Secret, "cluster.secret in the environment": clusterSecret}
	for _, name := range []string{creds.SecretFile, creds.CAKeyFile, creds.Node.KeyFile(), creds.Client.KeyFile()} {
		b, err := os.ReadFile(filepath.Join(certs, name))
		if err != nil {
			t.Fatal(err)
		}
		lines := strings.Split(strings.TrimSpace(string(b)), "\n")
		secrets[name] = lines[min(2, len(lines)-1)] // of a key, the first line of Base64 also has what all keys have
	}
	said := map[string]string{}
	search := func() {
		t.Helper()
		for where, text := range said {
			for what, secret := range secrets {
				for _, form := range []string{secret, hex.EncodeToString([]byte(secret)), base64.StdEncoding.EncodeToString([]byte(secret))} {
					if strings.Contains(text, form) {
						t.Errorf("%s contains %s:\n%s", where, what, text)
					}
				}
			}
		}
	}

	clitest.WriteFile(t, in("token"), text)
	clitest.WriteFile(t, in("mistyped"), strings.Replace(text, "tw_", "tx_", 1))
	unknown := token
	unknown.ID = "AAAAAAAA"
	clitest.WriteFile(t, in("unknown"), unknown.String())
	clitest.WriteFile(t, in("good.yaml"), "cluster:\n  secret: "+clusterSecret+"\ntoken: "+text+"\n")
	clitest.WriteFile(t, in("bad.yaml"), "cluster:\n  secret: "+clusterSecret+": x\ntoken: ["+text+"\n")
	clitest.WriteFile(t, in("misplaced.yaml"), "cluster.secrets: "+clusterSecret+"\nlog:\n  token: "+text+"\n")
	clitest.WriteFile(t, in("list.yaml"), "token: ["+text+"\n")
	shop := newCLI(t, nil)
	shop.env["TIDEWIRE_SERVER"], shop.env["TIDEWIRE_TOKEN"] = address, text
	damaged := newCLI(t, nil)
	damaged.env["TIDEWIRE_SERVER"], damaged.env["TIDEWIRE_TOKEN"] = address, text[1:]
	server := newCLI(t, nil) // the environment of a node
	server.env["TIDEWIRE_CLUSTER_SECRET"], server.env["TIDEWIRE_TOKEN"] = clusterSecret, text
	for _, x := range []struct {
		c    *shell
		args string
	}{
		{admin, "pub orders.new hello"}, {admin, "acl allow shop publish,read orders.>"}, {admin, "acl ls -o json"}, {admin, "token ls -o json"},
		{admin, "config show --node --origin -o json"}, {admin, "config reload"}, {admin, "node show -o json"}, {admin, "cluster status -o json"},
		{shop, "pub orders.new hello"}, {shop, "sub orders.new --count 1"}, {shop, "stream ls"}, {shop, "config show --node"}, {shop, "health"},
		{shop, "context add a --server " + address + " --protected --token-file " + in("token")}, {shop, "context ls -o json"}, {shop, "context show"},
		{shop, "context edit a --token-file " + in("mistyped")}, {shop, "stream ls --server " + deaf.Address(t)},
		{damaged, "stream ls"}, {damaged, "stream ls --token-file " + in("mistyped")}, {damaged, "stream ls --token-file " + in("unknown")},
		{damaged, "stream ls --token-file " + text}, {damaged, "stream ls --token " + text}, {damaged, "stream ls --token=" + text},
		{damaged, "context add b --server x --token-file " + text},
		{server, "config show --origin -o json"}, {server, "config check"}, {server, "config show --origin --config " + in("good.yaml")},
		{server, "config check " + in("good.yaml")}, {server, "config check " + in("bad.yaml")}, {server, "config check " + in("misplaced.yaml")}, {server, "config check " + in("list.yaml")},
		{admin, "acl allow " + text + " read a"}, {admin, "acl deny shop " + text + " a"}, {admin, "acl member shop " + text}, {admin, "acl explain " + text + " read a"},
		{admin, "acl ls " + text}, {admin, "acl rm " + text}, {admin, "token create " + text}, {admin, "cert client " + text},
		{admin, "acl allow shop read a " + text}, {admin, "token create shop " + text},
		{admin, "token revoke " + token.ID}, {shop, "stream ls"},
	} {
		r := x.c.run(strings.Fields(x.args)...)
		said["tidewire "+strings.ReplaceAll(x.args, text, "TOKEN")] = r.out + r.err
	}

	p, err := (cli.ProofSource{Certs: certs}).Open()
	if err != nil {
		t.Fatal(err)
	}
	for _, path := range []string{"/", "/metrics", "/version", "/readyz?verbose", "/debug/pprof/cmdline", "/debug/pprof/goroutine?debug=2", "/debug/pprof/heap?debug=1"} {
		text, answer, err := p.Get(t.Context(), address, path)
		if err != nil || answer.StatusCode != 200 {
			t.Errorf("%s: %v, %v", path, answer, err)
		}
		said[path] = text
	}
	p = sure(cli.ProofSource{TokenFile: in("token")}.Open()) // revoked
	said["/metrics with a revoked token"], _, _ = p.Get(t.Context(), address, "/metrics")

	node.signal(syscall.SIGQUIT)
	<-node.exited
	said["the node's log"] = node.err.String()
	b, err := os.ReadFile(audit)
	if err != nil || len(b) == 0 {
		t.Errorf("the audit log has %d bytes, %v", len(b), err)
	}
	said["the audit log"] = string(b)
	for where, text := range said {
		if text == "" {
			t.Errorf("%s says nothing", where)
		}
	}
	search()
}
