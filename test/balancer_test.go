//go:build linux && faults

package test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/internal/testing/harness"
)

// balancerConfig has the balancer of docs/guides/network.md, and a forwarded port for each node.
const balancerConfig = `
global
    maxconn 500
defaults
    mode tcp
    timeout connect 1s
    timeout client 5m
    timeout server 5m
listen tidewire
    bind :7420
    balance roundrobin
    option redispatch 1
    option httpchk GET /readyz
    default-server check check-ssl verify none inter 1s on-marked-down shutdown-sessions
    server a %[1]s
    server b %[2]s
    server c %[3]s
listen a
    bind :7001
    server a %[1]s
listen b
    bind :7002
    server b %[2]s
listen c
    bind :7003
    server c %[3]s
`

// TestLoadBalancer runs the CLI with TLS on a host that reaches only HAProxy. Its packets to the nodes vanish.
func TestLoadBalancer(t *testing.T) {
	t.Setenv("TIDEWIRE_TLS", "1")
	const proxy, outside = 3, 4
	network := harness.NewNetwork(t, 5)
	c := harness.NewCluster(t, harness.ClusterConfig{Place: func(node int, cfg *harness.Config) {
		cfg.Address, cfg.Wrapper = network.Address(node), network.Wrapper(node)
		cfg.Flags = append(cfg.Flags, "--node-zone", fmt.Sprint("zone-", node))
		network.Cut(outside, node)
	}})
	harness.StartHAProxy(t, network.Wrapper(proxy),
		fmt.Sprintf(balancerConfig, network.Address(0), network.Address(1), network.Address(2)))
	balancer := network.Address(proxy)
	host, _, _ := strings.Cut(balancer, ":")
	command := func(server, line string) harness.Command {
		return harness.Command{Env: []string{"TIDEWIRE_SERVER=" + server, "TIDEWIRE_CERTS=" + harness.Certificates(t)},
			Args: slices.Concat(network.Wrapper(outside), []string{harness.Binary(t, harness.Plain)}, strings.Fields(line))}
	}
	run := func(line string) string { t.Helper(); return command(balancer, line).Run(t) }
	want := func(line, output string) {
		t.Helper()
		if got := run(line); !slices.Equal(strings.Fields(got), strings.Fields(output)) {
			t.Errorf("%s: got %q, want %q", line, got, output)
		}
	}
	run("health --wait 30s")
	run("cluster status --wait 60s")
	streams := []string{"a", "b", "c"} // each node leads one
	for _, s := range streams {
		run("stream create " + s)
		run("pub " + s + " one")
		command(fmt.Sprintf("%[1]s:7001,%[1]s:7002,%[1]s:7003", host), "pub "+s+" two").Run(t)
	}
	want("sub a --count 2 --zone zone-1", "one two")
	want("sub b --count 2 --as group", "one two")
	want("sub c --count 2 --queue jobs", "one two")
	run("kv create bucket")
	run("kv put bucket key value")
	want("kv get bucket key", "value")

	run("stream create wide --partitions 3")
	run("cluster status --wait 60s")
	said := command(host+":7001", "sub wide --from next --timeout 3s").Fail(t)
	if !strings.Contains(said, ":7420: no answer") || !strings.Contains(said, "advertise-external") {
		t.Errorf("with the port of only one node: %s", said)
	}
	for _, line := range []string{"stream show wide", "stream ls"} {
		show := command(host+":7001", line)
		show.Args = slices.Concat([]string{"sh", "-c", `"$@" 2>&1`, "sh"}, show.Args)
		if said := show.Run(t); !strings.Contains(said, "cannot reach a leader") {
			t.Errorf("%s with the port of only one node: %s", line, said)
		}
	}

	repository := t.TempDir()
	run("backup create " + repository + " --stream a --stream b --stream c")
	for _, s := range streams {
		run("stream rm --yes " + s)
	}
	run("backup restore " + repository)
	run("cluster can-stop 1 --wait 60s")
	c.Nodes[0].Kill()
	for _, s := range streams {
		run("pub " + s + " three")
		want("sub "+s+" --no-follow --zone zone-0", "one two three")
	}
}
