//go:build !race

package main

import (
	"context"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/clitest"
	"github.com/tidewire/tidewire/internal/diagnose"
)

// readOnly matches the forms of the commands that change nothing.
var readOnly = regexp.MustCompile(`^autopilot$|^(why|events|top|explain|forecast|sub|\w+ (ls|show|status|can-stop|losses|failed))( --|$)| --dry-run`)

// The commands that findings offer exist, and the table of remedies has each one that changes something.
func TestCommandsOfFindings(t *testing.T) {
	for _, offer := range scriptedAdvice() {
		_, form := parseOffer(t, offer.Command, "")
		tested := slices.ContainsFunc(remedies, func(r remedy) bool { return r.form == form })
		if !tested && !readOnly.MatchString(form) && !slices.Contains(diskRemedies, form) {
			t.Errorf("a script offers %s, but the table of remedies has no row for %q", offer.Command, form)
		}
	}
}

// remedy is a trouble, and a command that its finding offers.
type remedy struct {
	kind, form string
	about      string // the argument of why
	value      string // for the placeholder
	slow       bool   // only with the tag long
	secure     bool
	atOnce     bool // the finding ends with the command
	plant      func(*patient)
}

// patient is a cluster that begins with one node.
type patient struct {
	*shell
	nodes   []*broker.Node
	configs []broker.Config
	then    func(output string) // runs after the command: the other steps of the advice, and checks
}

func TestRemedies(t *testing.T) {
	t.Parallel()
	for _, r := range remedies {
		if !r.slow {
			t.Run(r.kind+" "+r.form, r.try)
		}
	}
}

func (r remedy) try(t *testing.T) {
	p := &patient{shell: newCLI(t, nil), then: func(string) {}}
	if r.secure {
		_, p.env["TIDEWIRE_CERTS"] = clitest.Authority(t)
	}
	p.grow(1)
	r.plant(p)
	p.follow(r)
}

// follow runs the finding's read-only commands and the remedy as printed, and waits for the finding's end.
func (p *patient) follow(r remedy) {
	t := p.t
	var offered []string
	var reading [][]string
	p.await(r, "the offer", func(found diagnose.Findings) bool {
		reading = nil
		for _, f := range found {
			for _, do := range f.Do {
				if do.Command == "" {
					continue
				}
				if args, form := parseOffer(t, do.Command, ""); readOnly.MatchString(form) {
					reading = append(reading, args)
				} else if form == r.form {
					offered, _ = parseOffer(t, do.Command, r.value)
				}
			}
		}
		return offered != nil
	})
	for _, args := range reading {
		p.ok(args...)
	}
	if r.form == "partition recover" { // a leader needs a moment to notice that it has lost its quorum
		waitFor(t, "no leader", func() bool { return p.run(slices.Concat(offered[:len(offered)-1], []string{"--dry-run"})...).code == 0 })
	}
	t.Log(offered)
	p.then(p.ok(offered...))
	p.await(r, "the end", func(found diagnose.Findings) bool {
		if r.atOnce && len(found) > 0 {
			t.Fatalf("the finding stays: %+v", found)
		}
		return len(found) == 0
	})
}

// await asks why until done accepts the findings of the remedy's kind.
func (p *patient) await(r remedy, what string, done func(diagnose.Findings) bool) {
	p.t.Helper()
	for tick, began := time.Tick(500*time.Millisecond), time.Now(); ; <-tick {
		all := p.why(strings.Fields(r.about)...).Findings
		if done(slices.DeleteFunc(slices.Clone(all), func(f diagnose.Finding) bool { return f.Kind != r.kind })) {
			return
		}
		if time.Since(began) > 3*time.Minute {
			p.t.Fatalf("waited in vain for %s: %+v", what, all)
		}
	}
}

// grow adds nodes until there are so many.
func (p *patient) grow(count int) {
	for i := len(p.nodes); i < count; i++ {
		cfg := broker.Config{Address: "127.0.0.1:0", DataDir: p.t.TempDir(), Join: p.env["TIDEWIRE_SERVER"],
			Certs: p.env["TIDEWIRE_CERTS"], AutopilotDownAfter: 5 * time.Second, AutopilotFill: 1}
		if cfg.Certs == "" {
			cfg.Secret = "a secret of the tests"
		}
		p.nodes, p.configs = append(p.nodes, nil), append(p.configs, cfg)
		p.start(i)
	}
	if count > 1 {
		p.do("cluster status --wait 1m")
	}
}

func (p *patient) start(i int) {
	n := sure(broker.Start(p.t.Context(), p.configs[i]))
	p.t.Cleanup(func() { clitest.StopNode(p.t, n) })
	p.nodes[i], p.configs[i].Address = n, n.Addr().String()
	p.env["TIDEWIRE_SERVER"] = p.configs[0].Address
}

// restart starts the first node again with other settings.
func (p *patient) restart(change func(*broker.Config)) {
	clitest.StopNode(p.t, p.nodes[0])
	change(&p.configs[0])
	p.start(0)
}

func (p *patient) do(lines ...string) {
	p.t.Helper()
	for _, line := range lines {
		p.says(line)
	}
}

func (p *patient) connect() *client.Client {
	c := sure(client.Connect(p.t.Context(), p.env["TIDEWIRE_SERVER"]))
	p.t.Cleanup(func() { _ = c.Close() })
	return c
}

// background runs an application until stop, or until the test ends.
func (p *patient) background(f func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(p.t.Context())
	var running sync.WaitGroup
	running.Go(func() { f(ctx) })
	stop = func() { cancel(); running.Wait() }
	p.t.Cleanup(stop)
	return stop
}
