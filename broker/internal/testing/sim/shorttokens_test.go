//go:build sim

package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"strconv"
	"testing"
	"time"

	"google.golang.org/grpc/credentials"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/auth/ca"
	"github.com/tidewire/tidewire/internal/auth/creds"
	"github.com/tidewire/tidewire/internal/auth/issuers"
	"github.com/tidewire/tidewire/internal/testing/issuertest"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// The lifetimes of tokens.
const (
	shortestToken = 4 * time.Second
	longestToken  = 12 * time.Second
)

// TestShortTokens is TestSeed for clients that sign in with JWTs. It is not one of the workloads, because they share a
// cluster without TLS.
func TestShortTokens(t *testing.T) {
	r := &trial{world: newWorld(t), writers: map[string]int{}, counts: map[string]int{}}
	defer func() { t.Logf("trace %016x after %.0f s: %v", r.net.Trace, time.Since(r.began).Seconds(), r.counts) }()
	load, endLoad := context.WithCancel(r.ctx)
	defer endLoad()
	r.load, r.nodes = load, pick(3, 3, 4) // the fourth node forwards
	r.harm = choose(t, "faults", *flagFaults, faults, r.someFaults())
	s := r.bootWithIssuer()
	r.startWorkloads([]string{pick("log", "group", "queue")})
	s.checkExpiredReaders()
	r.goWriter("the keys", s.rotateKeys)
	r.goWriter("the token sources", s.breakSources)
	r.injectFaults(r.harm)
	endLoad()
	r.checkRecovery()
}

// signIns has the issuer of a trial, and the token sources of its clients.
type signIns struct {
	*trial
	issuer  *issuertest.Issuer
	certs   string // of the administrator
	sources []*tokenSource
}

// tokenSource gives one client its tokens.
type tokenSource struct {
	expires     time.Time // no token of the source is valid from then on
	brokenUntil time.Time
	hangs       bool // while it is broken; otherwise it returns an error
}

// bootWithIssuer starts a cluster with TLS. From then on, connect gives each client a name and a token source of its own.
func (r *trial) bootWithIssuer(change ...func(*env.Config)) *signIns {
	authority := must(ca.Init(r.t.TempDir()))
	s := &signIns{trial: r, issuer: issuertest.New(r.t), certs: authority.Dir()}
	r.configure = func(m *machine, c *env.Config) {
		c.Certs, c.Secret = r.t.TempDir(), ""
		r.ok(authority.WriteNode(c.Certs, "node", []string{m.ip.String()}), "certificate")
		c.Issuers = []issuers.Config{{Prefix: "corp", URL: s.issuer.URL, Audiences: []string{issuertest.Audience}, Keys: s.issuer.KeysFile}}
		for _, f := range change {
			f(c)
		}
	}
	admin := must(creds.Open(s.certs, creds.Client))
	r.adminProof = func(m *machine) credentials.TransportCredentials {
		return credentials.NewTLS(admin.ClientConfig(m.ip.String(), "h2"))
	}
	r.clientProof = func() []client.Option { return s.options(s.newSource()) }
	r.link.Delay = pick(LAN.Delay, time.Millisecond, 25*time.Millisecond)
	r.boot(r.nodes)
	r.victim = pick(r.machines...)
	rule := auth.Rule{Effect: auth.Allow, Who: "corp:group:apps", Rights: []auth.Right{auth.RightPublish, auth.RightRead}, Subject: ">"}
	must(r.machines[0].node().Catalog.AddRules(r.ctx, []auth.Rule{rule}))
	time.Sleep(time.Second) // until all nodes have the rule
	return s
}

func (s *signIns) newSource() *tokenSource {
	s.sources = append(s.sources, new(tokenSource))
	return s.sources[len(s.sources)-1]
}

// options returns those of a client that gets its tokens from source.
func (s *signIns) options(source *tokenSource) []client.Option {
	name := fmt.Sprint("app", len(s.sources))
	lifetime := (shortestToken + rand.N(longestToken-shortestToken)).Round(time.Second)
	return []client.Option{client.WithCA(filepath.Join(s.certs, "ca.crt")), client.WithTokenSource(func(ctx context.Context) (string, error) {
		if left := time.Until(source.brokenUntil); left > 0 {
			if source.hangs {
				select {
				case <-time.After(left):
				case <-ctx.Done():
				}
			}
			return "", errors.New("the issuer is down")
		}
		s.counts["tokens"]++
		source.expires = time.Now().Add(lifetime).Truncate(time.Second)
		return s.issuer.Token(name, lifetime, "apps"), nil
	})}
}

// rotateKeys lets the issuer change its key. It withdraws the old ones at once, or when their tokens have expired.
func (s *signIns) rotateKeys() {
	for s.pause(15 * time.Second) {
		s.say("a new key")
		s.counts["keys"]++
		s.issuer.Rotate()
		if rand.N(3) == 0 {
			s.counts["faults"]++ // clients lose their connections
		} else {
			time.Sleep(longestToken)
		}
		s.say("the old keys are withdrawn")
		s.issuer.Withdraw()
	}
}

// breakSources lets one source after the other fail, for less or more than the life of its token.
func (s *signIns) breakSources() {
	for s.pause(6 * time.Second) {
		s.breakSource(pick(s.sources...), rand.N(pick(shortestToken, 2*longestToken)))
	}
	for _, source := range s.sources {
		time.Sleep(time.Until(source.brokenUntil))
	}
}

func (s *signIns) breakSource(source *tokenSource, lasts time.Duration) {
	if time.Now().After(source.brokenUntil) {
		source.brokenUntil, source.hangs = time.Now().Add(lasts), pick(true, false)
		s.say("a token source fails for %v; it hangs: %t", lasts, source.hangs)
		s.counts["faults"]++
	}
}

// checkExpiredReaders starts a subscription, a consumer group, a queue and fetches, whose tokens expire. None may get a
// record that was published after that, until its source works again. In the end, each must have all records.
func (s *signIns) checkExpiredReaders() {
	const stream = "times"
	s.create(&adminv1.Stream{Name: stream, Partitions: 1})
	acked, publisher := ledger{}, s.connect(client.WithCertificates(s.certs))
	s.goWriter("the producer of times", func() {
		for s.pause(100 * time.Millisecond) {
			id := fmt.Sprint(time.Now().UnixNano())
			if ack, err := publisher.Publish(s.ctx, client.Message{Subject: stream, Value: valueOf(id)}); s.ok(err, "publish to times") {
				acked[id] = place{0, ack.Offset}
			}
		}
	})
	readers := map[string]func(*client.Client, func(client.Record) error) error{
		"subscription": func(c *client.Client, got func(client.Record) error) error {
			return must(c.Subscribe(s.ctx, stream, client.FromFirst())).Each(s.ctx, got)
		},
		"consumer group": func(c *client.Client, got func(client.Record) error) error {
			return must(c.Consumer(s.ctx, "timed-group", stream)).Each(s.ctx, got)
		},
		"queue": func(c *client.Client, got func(client.Record) error) error {
			for d, err := range must(c.Queue(s.ctx, "timed-queue", stream, client.MaxDeliveries(1000))).All(s.ctx) {
				if err != nil {
					return err
				}
				_ = got(d.Record)
				d.Ack()
			}
			return nil
		},
		"fetch": func(c *client.Client, got func(client.Record) error) error {
			for from := client.FromFirst(); ; {
				batch, err := c.Fetch(s.ctx, stream, 0, from, client.MaxWait(20*time.Second))
				if err != nil {
					return err
				}
				for _, rec := range batch.Records {
					_ = got(rec)
				}
				from = client.FromOffset(batch.Next)
			}
		},
	}
	for _, name := range namesOf(readers) {
		source, seen := s.newSource(), ledger{}
		c := s.connect(s.options(source)...)
		got := func(rec client.Record) error {
			if published := time.Unix(0, must(strconv.ParseInt(idOf(rec.Value), 10, 64))); !published.Before(source.expires) {
				s.fail("expired", "the %s gets a record that was published %v after its token had expired", name, published.Sub(source.expires))
			}
			seen.add(rec)
			return nil
		}
		go func() { s.ok(readers[name](c, got), name) }()
		s.catch("first record", patience, 100*time.Millisecond, func() bool { return len(seen) > 0 })
		s.breakSource(source, time.Until(source.expires)+time.Second+rand.N(5*time.Second))
		s.finally(func() { s.awaitDelivered(stream+" by "+name, acked, seen) })
	}
	s.finally(func() { s.checkStored(stream, 1, acked) })
}
