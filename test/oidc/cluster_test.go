//go:build oidc

// Package oidc runs real clients against nodes of build/tidewire that trust a real OIDC issuer. `make oidc` runs it; see README.md.
package oidc

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/testing/harness"
)

func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }

const settings = `
auth:
  issuers:
    - prefix: corp
      url: %s
      ca: %s
      audience: [tidewire, people]
      client-id: people
`

// cluster is three nodes with TLS that trust an issuer. The groups services and web may use the streams orders and jobs.
type cluster struct {
	*harness.Cluster
	issuer  *issuer
	binary  string
	certs   string // of the administrator
	ca      string
	logs    string            // directory with all that the nodes log
	nats    map[string]string // by the address of a node: that for NATS clients
	sources []*tokenSource
}

func startCluster(t *testing.T) *cluster {
	t.Helper()
	root, err := harness.Root()
	must(t, err)
	dir := t.TempDir()
	c := &cluster{issuer: startIssuer(t), binary: filepath.Join(root, "build/tidewire"), logs: t.TempDir(), nats: make(map[string]string),
		certs: filepath.Join(dir, "certs"), ca: filepath.Join(dir, "certs/ca.crt")}
	harness.Command{Args: []string{c.binary, "cert", "init", "--certs", c.certs}}.Run(t)
	config := filepath.Join(dir, "node.yaml")
	must(t, os.WriteFile(config, fmt.Appendf(nil, settings, c.issuer.url, c.issuer.ca), 0o600))
	t.Cleanup(func() { c.checkLogs(t) }) // after the nodes have ended
	c.Cluster = harness.NewCluster(t, harness.ClusterConfig{Place: func(i int, node *harness.Config) {
		log := filepath.Join(c.logs, fmt.Sprint("node", i+1))
		node.Binary, node.Address = c.binary, harness.FreeAddress(t)
		c.nats[node.Address] = harness.FreeAddress(t)
		node.Wrapper = []string{"sh", "-c", `exec "$@" 2>>"$0"`, log + ".log"} // the harness keeps only a part of a long log
		node.Flags = append(node.Flags, "--dev=false", "--kafka-enabled", "--certs", c.certs, "--config", config,
			"--nats-listen", c.nats[node.Address], "--log-level", "debug", "--log-audit", log+".audit")
	}})
	c.admin(t, "cluster", "status", "--wait", harness.Timeout.String())
	c.admin(t, "stream", "create", "orders", "--partitions", "3")
	c.admin(t, "stream", "create", "jobs") // NATS clients need a stream with one partition
	for _, group := range []string{"corp:group:services", "corp:group:web"} {
		for _, subject := range []string{"orders", "orders.>", "jobs", "jobs.>"} {
			c.admin(t, "acl", "allow", group, "publish", subject)
			c.admin(t, "acl", "allow", group, "read", subject)
		}
	}
	c.causeRefusals(t)
	return c
}

// causeRefusals gives the logs a reason to mention tokens: one that lacks a permission, and one with a wrong signature.
func (c *cluster) causeRefusals(t *testing.T) {
	t.Helper()
	token, err := c.source("orders").token(t.Context())
	must(t, err)
	for token, want := range map[string]string{token: "403", token[:len(token)-8] + "AAAAAAAA": "401"} {
		got := harness.Command{Args: []string{"curl", "-sS", "--cacert", c.ca, "-o", os.DevNull, "-w", "%{http_code}", "-d", "x",
			"-H", "Authorization: Bearer " + token, "https://" + c.Nodes[0].Address() + "/v1/publish/secret.plan"}}.Run(t)
		if got != want {
			t.Errorf("status %s, want %s", got, want)
		}
	}
}

// admin runs a command as the administrator, and returns its output.
func (c *cluster) admin(t *testing.T, args ...string) string {
	t.Helper()
	return harness.Command{Args: slices.Concat([]string{c.binary}, args, []string{"--server", c.Addresses(), "--certs", c.certs})}.Run(t)
}

// source returns a new source of tokens for a client of the issuer.
func (c *cluster) source(client string) *tokenSource {
	s := &tokenSource{issuer: c.issuer, client: client}
	c.sources = append(c.sources, s)
	return s
}

// encodedJSON matches the header or the claims of any JWT, also of those that only librdkafka or the binary has seen.
var encodedJSON = regexp.MustCompile(`eyJ[\w-]{20,}`)

// checkLogs fails the test if a log or an audit log contains a part of a token. It shows the logs if the test has failed.
func (c *cluster) checkLogs(t *testing.T) {
	files, _ := filepath.Glob(filepath.Join(c.logs, "*"))
	var signatures []string
	for _, s := range c.sources {
		for _, token := range s.all {
			signatures = append(signatures, token[strings.LastIndex(token, ".")+1:][:20])
		}
	}
	audited := false
	for _, file := range files {
		content, err := os.ReadFile(file)
		must(t, err)
		if filepath.Ext(file) == ".log" && len(content) == 0 {
			t.Errorf("%s is empty, so it shows nothing", filepath.Base(file))
		}
		for line := range strings.Lines(string(content)) {
			if encodedJSON.MatchString(line) || slices.ContainsFunc(signatures, func(s string) bool { return strings.Contains(line, s) }) {
				t.Errorf("%s contains a token: %s", filepath.Base(file), line)
			}
			audited = audited || filepath.Ext(file) == ".audit" && strings.Contains(line, "corp:orders")
		}
		if t.Failed() {
			t.Logf("the end of %s:\n%s", filepath.Base(file), content[max(0, len(content)-8<<10):])
		}
	}
	if !audited {
		t.Error("no audit log names a user of the issuer")
	}
}

// await waits until check returns nil. If that takes too long, the test fails with the last error.
func await(t *testing.T, check func() error) {
	t.Helper()
	tick := time.NewTicker(50 * time.Millisecond)
	defer tick.Stop()
	for late := time.Now().Add(harness.Timeout); ; <-tick.C {
		err := check()
		if err == nil {
			return
		}
		if time.Now().After(late) || t.Failed() {
			t.Fatal(err)
		}
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
