package main

import (
	"fmt"
	"net"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/tidewire/tidewire/broker"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/clitest"
)

// A node of a new cluster refuses connections until the others run. After a restart, it refuses requests.
func TestCommandsWaitForAStartingNode(t *testing.T) {
	t.Parallel()
	c, dir := newCLI(t, nil), t.TempDir()
	certs := filepath.Join(dir, "certs")
	c.env["TIDEWIRE_CERTS"] = certs
	c.ok("cert", "init")
	var addresses []string
	for i := range 3 {
		c.ok("cert", "node", fmt.Sprint("n", i))
		l, err := net.Listen("tcp", fmt.Sprintf("127.0.92.%d:0", i+1)) // no other test takes ports there
		if err != nil {
			t.Fatal(err)
		}
		addresses = append(addresses, l.Addr().String())
		l.Close()
	}
	for _, commands := range [][]string{{"stream create orders", "kv create shop", "stream ls", "why"}, {"consumer ls", "acl ls", "why"}} {
		var running sync.WaitGroup
		var nodes [3]*broker.Node
		start := func(i int) {
			running.Go(func() {
				var err error
				name := fmt.Sprint("n", i)
				if nodes[i], err = broker.Start(t.Context(), broker.Config{Address: addresses[i], Nodes: strings.Join(addresses, ","),
					DataDir: filepath.Join(dir, name), Certs: filepath.Join(certs, "nodes", name), MinFree: -1}); err != nil {
					t.Error(err)
				}
			})
		}
		start(0)
		waitFor(t, "a command that runs out of time says that the node starts", func() bool {
			said := c.run("acl", "ls", "--json", "--timeout", "500ms", "--server", addresses[0]).err
			return strings.Contains(said, `"detail": "STARTING"`) && strings.Contains(said, `"transient": true`)
		})
		var refused sync.WaitGroup
		for _, command := range commands {
			way, ended := newDetour(t, addresses[0], ""), make(chan struct{})
			refused.Add(3) // one attempt needs two connections
			running.Go(func() {
				defer close(ended)
				if r := c.run(strings.Fields(command + " --timeout 1m --server " + way.address)...); r.code != 0 {
					t.Errorf("%s: %s", command, r.err)
				}
			})
			running.Go(func() {
				for missing := 3; ; {
					select {
					case <-way.accepted:
						if missing > 0 {
							missing--
							refused.Done()
						}
					case <-ended:
						refused.Add(-missing)
						return
					}
				}
			})
		}
		refused.Wait()
		start(1)
		start(2)
		running.Wait()
		for _, n := range nodes {
			if n != nil {
				running.Go(func() { clitest.StopNode(t, n) })
			}
		}
		running.Wait()
	}
}
