//go:build !race

package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/tidewire/tidewire/broker"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/clitest"
	"github.com/tidewire/tidewire/internal/diagnose"
)

// diskRemedies are offered only for a slow or full disk, which a node in this process cannot have.
// TestDrainAdviceWorks, TestReloadAdviceWorks, TestSizeAdviceWorks and TestAutopilotThrottlesFlood in other packages carry them out.
var diskRemedies = []string{"cluster drain", "config reload --server", "stream edit --tier-bytes",
	"autopilot on --throttle --throttle", "autopilot --throttle=false --throttle"}

var remedies = []remedy{
	{kind: "consumer-losing", form: "stream edit --max-records", plant: backlog("--max-records 100")},
	{kind: "consumer-losing", form: "stream edit --max-bytes", plant: backlog("--max-bytes 100KB")},
	{kind: "consumer-losing", form: "stream edit --max-bytes --max-records", plant: backlog("--max-bytes 300KB --max-records 100")},
	{kind: "consumer-losing", form: "stream edit --max-age", slow: true, plant: backlog("--max-age 50s")},
	{kind: "consumer-absent", form: "consumer rm", slow: true, plant: (*patient).abandonedGroup},
	{kind: "consumer-paused", form: "consumer resume", about: "billing", atOnce: true, plant: func(p *patient) {
		p.do("stream create orders", "pub orders a", "pub orders b", "sub orders --as billing --count 1", "consumer pause billing")
	}},
	{kind: "consumer-behind", form: "stream edit --partitions", slow: true, plant: (*patient).slowGroup},
	{kind: "consumer-paused", form: "consumer resume --stream", about: "billing", atOnce: true, plant: func(p *patient) {
		p.typing("streams: {a: , b: }\nconsumers: {billing: [{filter: a}, {filter: b}]}").ok(applying()...)
		p.do("consumer pause billing --stream b")
	}},
	{kind: "consumer-stuck", form: "consumer seek --partition --stream", slow: true, plant: (*patient).crashingGroup},
	{kind: "consumer-stuck", form: "consumer reject --partition --stream", slow: true, plant: (*patient).failingJob},
	{kind: "consumer-dropping", form: "consumer seek --stream", slow: true, atOnce: true, plant: rejectedJobs("--discard-failed")},
	{kind: "consumer-failed-jobs", form: "consumer redrive", atOnce: true, plant: (*patient).failedJob},
	{kind: "consumer-failed-jobs", form: "consumer discard", atOnce: true, plant: (*patient).failedJob},
	{kind: "consumer-dead-letters", form: "consumer redrive", slow: true, atOnce: true, plant: rejectedJobs("--dead-letter dead.orders")},
	{kind: "consumer-imported", form: "consumer confirm", atOnce: true, plant: (*patient).importedGroups},
	{kind: "consumer-no-stream", form: "consumer rm", about: "consumer billing", atOnce: true, plant: func(p *patient) {
		p.do("stream create orders", "pub orders a", "sub orders --as billing --count 1", "stream rm orders --yes")
		p.then = func(string) { p.do("stream create new", "pub new a", "sub new --as billing --count 1") } // why needs its target
	}},
	{kind: "consumer-caught-up", form: "consumer seek", about: "billing", value: "first",
		plant: after("stream create orders", "pub orders a", "sub orders --as billing --count 1")},

	{kind: "subject-uncaptured", form: "stream edit --add-subject", about: "subject ordres.new", plant: after("stream create orders")},
	{kind: "subject-uncaptured", form: "stream create --subject", about: "subject a.*", value: "a", plant: after()},
	{kind: "stream-deleted", form: "stream undelete --id", about: "subject a.b", plant: after("stream create a", "stream rm a --yes")},
	{kind: "stream-deleted", form: "stream purge --id", about: "subject a.b", plant: after("stream create a", "stream rm a --yes")},
	{kind: "stream-read-only", form: "mirror --all --from --once --save", about: "a", value: "other", atOnce: true, plant: func(p *patient) {
		other := clitest.StartNode(p.t, p.t.TempDir(), false).Addr().String()
		sides := " --all --from " + p.env["TIDEWIRE_SERVER"] + " --to " + other
		p.do("stream create a", "mirror --once"+sides, "mirror promote --yes"+sides, "context add other --server "+other)
	}},
	{kind: "stream-unlimited", form: "stream edit --max-age", about: "a", plant: after("stream create a", "pub a 1")},
	{kind: "stream-over-limit", form: "stream purge --before", about: "a", value: "2",
		plant: after("stream create a --max-records 1", "pub a 1", "pub a 2", "pub a 3")},
	{kind: "stream-over-limit", form: "stream purge --subject", about: "a", value: "a.big", slow: true,
		plant: after("stream create a --keep-latest 1", "pub a.big --key k "+strings.Repeat("x", 50_000), "pub a.small --key l 1",
			"stream edit a --max-bytes 20KB --yes")},

	{kind: "quota-reached", form: "quota set --publish-bytes", secure: true, atOnce: true, slow: true, plant: func(p *patient) {
		p.do("stream create orders", "quota set shop --publish-bytes 1000")
		p.as(p.ok("token", "create", "shop")).pubs("orders.new", strings.Repeat("x", 10_000)+" x") // also above the rate on a slow machine
	}},
	{kind: "quota-reached", form: "stream edit --max-publish-rate", about: "orders", atOnce: true, slow: true, plant: func(p *patient) {
		p.do("stream create orders --max-publish-rate 1KiB")
		p.pubs("orders.new", strings.Repeat("x", 5_000)+" x")
	}},
	{kind: "quota-reached", form: "quota set --read-bytes", secure: true, atOnce: true, slow: true, plant: func(p *patient) {
		p.do("stream create orders", "quota set shop --read-bytes 1000", "acl allow shop read orders.**")
		p.pubs("orders.new", strings.Repeat(strings.Repeat("x", 1000)+" ", 4))
		p.as(p.ok("token", "create", "shop")).says("sub orders.new --from first --count 4")
	}},
	{kind: "quota-reached", form: "quota set --streams", secure: true, atOnce: true, plant: func(p *patient) {
		p.do("quota set shop --streams 1")
		shop := p.as(p.ok("token", "create", "shop"))
		shop.says("stream create a --subject orders.a")
		shop.run("stream", "create", "b", "--subject", "orders.b")
		p.then = func(string) { shop.says("stream create b --subject orders.b") }
	}},
	{kind: "metrics-partial", form: "acl allow", secure: true, plant: (*patient).partialScraper},
	{kind: "credential-expires", form: "token create", secure: true, slow: true, plant: func(p *patient) {
		p.expiringToken()
		p.then = func(token string) { p.as(token).says("stream ls") }
	}},
	{kind: "credential-expires", form: "token revoke", secure: true, slow: true, plant: (*patient).expiringToken},

	{kind: "streams-unreplicated", form: "stream edit --replicas", slow: true, plant: func(p *patient) {
		p.do("stream create orders", "pub orders kept")
		p.grow(3)
		p.then = func(string) {
			clitest.StopNode(p.t, p.nodes[0])
			p.env["TIDEWIRE_SERVER"] = p.configs[1].Address
			p.says("sub orders --from first --count 1", "kept")
		}
	}},
	{kind: "node-leads-much", form: "cluster rebalance", slow: true, plant: func(p *patient) { p.do("stream create a --partitions 6"); p.grow(3) }},
	{kind: "node-drained", form: "cluster undrain", slow: true, plant: func(p *patient) { p.grow(3); p.do("stream create a", "cluster drain 3") }},
	{kind: "autopilot-would", form: "autopilot on", slow: true, plant: func(p *patient) {
		p.loseNode(4, "--partitions 2")
		p.then = func(string) {
			p.await(remedy{kind: "autopilot-" + diagnose.StepDone}, "the moves", func(found diagnose.Findings) bool { return len(found) > 0 })
		}
	}},
	{kind: "stream-stopped", form: "partition recover", about: "orders", slow: true, plant: func(p *patient) { p.loseNode(3, "--partitions 3 --replicas 2") }},
	{kind: "records-lost", form: "partition dismiss", slow: true, plant: (*patient).recovered},
	{kind: "stream-recovering", form: "stream edit --replicas", value: "3", slow: true, plant: func(p *patient) {
		p.loseNode(5, "--partitions 5 --replicas 4")
		clitest.StopNode(p.t, p.nodes[3])
		p.follow(remedy{kind: "stream-stopped", form: "partition recover", about: "orders"})
	}},
	{kind: "node-down", form: "cluster remove", slow: true, plant: func(p *patient) {
		p.recovered()
		p.do("stream edit orders --replicas 1 --yes", "cluster remove 2 --yes")
	}},
}

func after(lines ...string) func(*patient) { return func(p *patient) { p.do(lines...) } }

// backlog gives the consumer group billing a lag of 500 records and 500 KB. It must get them after the remedy.
func backlog(limits string) func(*patient) {
	return func(p *patient) {
		p.do("stream create orders "+limits, "pub orders a", "sub orders --as billing --count 1")
		p.typing(strings.Repeat(strings.Repeat("x", 1000)+"\n", 500)).ok("pub", "orders")
		p.then = func(string) {
			if f := find(p.why(), "consumer-losing", "consumer billing"); f != nil {
				p.t.Errorf("the new limit is too low: %s", f.Text())
			}
			// The first command fails if retention has deleted the records. The second would wait for ever.
			p.do("sub orders --from first --no-follow --count 500", "sub orders --as billing --count 500")
		}
	}
}

// publish stores the numbers [from, to), each as its own key.
func (p *patient) publish(c *client.Client, from, to int) {
	for i := from; i < to; i++ {
		sure(c.Publish(p.t.Context(), client.Message{Subject: "orders", Key: fmt.Append(nil, i), Value: fmt.Append(nil, i)}))
	}
}

func (p *patient) abandonedGroup() {
	p.restart(func(c *broker.Config) { c.Clock = func() time.Time { return time.Now().Add(-2 * time.Hour) } })
	p.do("stream create orders", "pub orders a", "pub orders b", "sub orders --as billing --count 1")
	p.restart(func(c *broker.Config) { c.Clock = nil })
}

// slowGroup has a member that needs a second for a record.
func (p *patient) slowGroup() {
	p.do("stream create orders")
	c, tick := p.connect(), time.NewTicker(time.Second)
	p.publish(c, 0, 200)
	member := sure(c.Consumer(p.t.Context(), "billing", "orders", client.FromFirst()))
	p.background(func(ctx context.Context) { _ = member.Each(ctx, func(client.Record) error { <-tick.C; return nil }) })
	p.then = func(string) {
		tick.Reset(time.Millisecond) // the advice begins with a faster application
		p.publish(p.connect(), 200, 220)
	}
}

// crashingGroup has a member that exits at one record, and is restarted every two seconds. It must get all the others.
func (p *patient) crashingGroup() {
	p.do("stream create orders --partitions 3")
	c, processed := p.connect(), make(chan string, 1000)
	p.publish(c, 0, 30)
	p.background(func(ctx context.Context) {
		for tick := time.Tick(2 * time.Second); ctx.Err() == nil; <-tick {
			if member, err := c.Consumer(ctx, "billing", "orders", client.FromFirst()); err == nil {
				_ = member.Each(ctx, func(r client.Record) error {
					if string(r.Value) == "13" {
						return errors.New("a crash")
					}
					processed <- string(r.Value)
					return nil
				})
				_ = member.Close()
			}
		}
	})
	p.then = func(string) { p.receives(processed, 29) }
}

// receives waits for so many different values.
func (p *patient) receives(values <-chan string, count int) {
	p.t.Helper()
	for got := make(map[string]bool); len(got) < count; {
		select {
		case v := <-values:
			got[v] = true
		case <-time.After(time.Minute):
			p.t.Fatalf("got only %d of %d records: %v", len(got), count, got)
		}
	}
}

// work runs a worker of the queue mailers.
func (p *patient) work(handle func(client.Delivery) error, options ...client.QueueOption) (stop func()) {
	q := sure(p.connect().Queue(p.t.Context(), "mailers", "orders", options...))
	return p.background(func(ctx context.Context) { _ = q.Each(ctx, handle); _ = q.Close() })
}

func (p *patient) failingJob() {
	p.do("stream create orders --partitions 3", "pub orders bad --key k", "pub orders good --key k")
	acked := make(chan string, 100)
	p.work(func(d client.Delivery) error {
		if string(d.Value) == "bad" {
			return errors.New("no such template")
		}
		acked <- string(d.Value)
		return nil
	}, client.Backoff(time.Second))
	p.then = func(string) { p.receives(acked, 1) }
}

func (p *patient) failedJob() {
	p.do("stream create orders", "pub orders bad --key k", "consumer create mailers --queue --filter orders",
		"consumer reject mailers 0 --reason no-template --yes")
	p.says("why", `at offset 0 with the key "k": "no-template"`)
	p.work(func(client.Delivery) error { return nil })
}

// rejectedJobs has a worker reject 20 jobs. One older job is still unacked, 9 newer ones wait, and the leaders change.
// After the remedy, a fixed worker must get all 30.
func rejectedJobs(setting string) func(*patient) {
	return func(p *patient) {
		p.grow(3)
		p.do("stream create orders --partitions 3", "stream create dead --partitions 2",
			"consumer create mailers --queue --filter orders "+setting)
		c, retried, acked := p.connect(), make(chan string, 1000), make(chan string, 1000)
		p.publish(c, 0, 1)
		stop := p.work(func(d client.Delivery) error {
			if string(d.Value) == "0" {
				d.Nak(2 * time.Second)
				retried <- fmt.Sprint(d.Deliveries)
			} else {
				d.Reject("no such template")
			}
			return nil
		})
		p.receives(retried, 2) // so the others are two seconds newer
		p.publish(c, 1, 21)
		waitFor(p.t, "20 rejections", func() bool { return strings.Contains(p.ok("why"), "ed 20 records") })
		stop()
		p.publish(c, 21, 30)
		p.do("cluster transfer orders", "cluster transfer dead")
		if strings.HasPrefix(setting, "--dead-letter") {
			p.do("consumer redrive mailers --count 1 --yes")
			p.says("why", "dead-lettered 20 records")
		}
		p.then = func(string) {
			p.work(func(d client.Delivery) error { acked <- string(d.Value); return nil })
			p.receives(acked, 30)
		}
	}
}

// as returns the shell of the user shop.
func (p *patient) as(token string) *shell {
	p.do("acl allow shop publish,create orders.>")
	c, dir := &shell{t: p.t, env: maps.Clone(p.env)}, p.t.TempDir()
	if err := os.Link(filepath.Join(p.env["TIDEWIRE_CERTS"], "ca.crt"), filepath.Join(dir, "ca.crt")); err != nil {
		p.t.Fatal(err)
	}
	c.env["TIDEWIRE_CERTS"], c.env["TIDEWIRE_TOKEN"] = dir, strings.TrimSpace(token)
	return c
}

// partialScraper has the user shop ask for the metrics, and again after the remedy.
func (p *patient) partialScraper() {
	token := p.as(p.ok("token", "create", "shop")).env["TIDEWIRE_TOKEN"]
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(sure(os.ReadFile(filepath.Join(p.env["TIDEWIRE_CERTS"], "ca.crt"))))
	transport := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}, DisableKeepAlives: true}
	scrape := func() {
		request := sure(http.NewRequestWithContext(p.t.Context(), http.MethodGet, "https://"+p.configs[0].Address+"/metrics", nil))
		request.Header.Set("Authorization", "Bearer "+token)
		answer := sure(transport.RoundTrip(request))
		defer answer.Body.Close()
		if body := sure(io.ReadAll(answer.Body)); answer.StatusCode != http.StatusOK {
			p.t.Fatalf("/metrics answers %s: %s", answer.Status, body)
		}
	}
	scrape()
	p.then = func(string) { scrape() }
}

func (p *patient) expiringToken() {
	p.as(p.ok("token", "create", "shop", "--expires", "40s")).says("stream ls")
}

// loseNode stops the last of so many nodes, which have the stream orders.
func (p *patient) loseNode(count int, flags string) {
	p.grow(count)
	p.do("stream create orders "+flags, "pub orders a", "cluster status --wait 1m")
	clitest.StopNode(p.t, p.nodes[count-1])
}

// recovered continues a cluster from the first of its three nodes.
func (p *patient) recovered() {
	p.loseNode(3, "")
	clitest.StopNode(p.t, p.nodes[1])
	p.restart(func(c *broker.Config) { p.ok("cluster", "recover", c.DataDir, "--yes") })
}
