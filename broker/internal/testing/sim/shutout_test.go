//go:build sim

package sim

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/oauth"
	"google.golang.org/grpc"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/auth/creds"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// newSignIns starts three nodes with an issuer and the stream stored.
func newSignIns(t *testing.T, change ...func(*env.Config)) *signIns {
	r := &trial{world: newWorld(t), counts: map[string]int{}}
	r.nodes, r.replicas = 3, 3
	s := r.bootWithIssuer(change...)
	s.create(&adminv1.Stream{Name: "stored", Partitions: 1})
	return s
}

// A node misses a shut-out, and then gets later records from the others.
func TestShutOutAtAFrozenNode(t *testing.T) { checkShutOut(t, freeze, false) }
func TestShutOutAtACutOffNode(t *testing.T) { checkShutOut(t, (*machine).isolate, false) }
func TestShutOutAtAHungDisk(t *testing.T) {
	checkShutOut(t, func(m *machine) { m.hangDisk(true) }, false)
}

// The later records wait in the sockets of the node's own clients.
func TestShutOutAtAFrozenPublisher(t *testing.T) { checkShutOut(t, freeze, true) }

func freeze(m *machine) { m.pause(true) }

// denials are what the rounds deny: admin shuts a user out, and read only ends the subscriptions.
var denials = []auth.Right{auth.RightAdmin, auth.RightRead}

func checkShutOut(t *testing.T, fault func(*machine), publishThere bool) {
	s := newSignIns(t)
	for round := range 4 {
		leader := s.leader("stored")
		victim := s.machines[leader.id%3]
		user := fmt.Sprint("user", round)
		shut, other := s.readOnlyAt(victim, user), s.readOnlyAt(victim, "other")
		shut.addNATS(s.natsAt(victim, user))
		other.addNATS(s.natsAt(victim, "other"))
		entry := leader
		if publishThere {
			entry = victim
		}
		stop := s.publishTimes(entry)
		s.await("first records", patience, func() error { return errors.Join(shut.allHave(0), other.allHave(0)) })

		fault(victim)
		if warning := s.deny(leader, "corp:"+user, denials[round%2]); !strings.Contains(warning, fmt.Sprint("no confirmation from node ", victim.id, ":")) {
			t.Errorf("the warning is %q", warning)
		}
		denied := time.Now().UnixNano()
		time.Sleep(time.Duration(1+3*round) * 200 * time.Millisecond)
		s.heal()
		healed := time.Now().UnixNano()
		s.await("records for the others", patience, func() error { return other.allHave(healed) })
		stop()
		shut.checkNoneSince(t, denied)
		if !other.gapless() {
			t.Errorf("round %d: another user's subscription has the offsets %v", round, other.offsets)
		}
		shut.end()
		other.end()
		s.await("recovery", patience, s.settled)
	}
}

// Records come from a near leader, and the catalog from a distant one. Without NATS, only Raft's connections carry the
// version.
func TestShutOutAtADistantNode(t *testing.T) {
	s := newSignIns(t, func(c *env.Config) { c.NATSAddress = "" })
	near := s.leader("stored")
	victim, far := s.machines[near.id%3], s.machines[(near.id+1)%3]
	s.leadCatalogAt(far)
	other, publisher := s.readOnlyAt(victim, "other"), s.connect()
	publish := func() int64 {
		now := time.Now().UnixNano()
		must(publisher.Publish(s.ctx, client.Message{Subject: "stored", Value: fmt.Append(nil, now+1)}))
		return now
	}
	s.net.SetRoute(victim.ip, far.ip, Link{Delay: 200 * time.Millisecond, Jitter: LAN.Jitter, BytesPerSecond: LAN.BytesPerSecond})
	for _, right := range denials {
		shut, first := s.readOnlyAt(victim, string(right)), publish()
		s.await("first records", patience, func() error { return errors.Join(shut.allHave(first), other.allHave(first)) })
		must(near.node().Catalog.AddRules(s.ctx, []auth.Rule{{Effect: auth.Deny, Who: "corp:" + string(right), Rights: []auth.Right{right}, Subject: ">"}}))
		denied := publish()
		s.await("the record for the others", patience, func() error { return other.allHave(denied) })
		time.Sleep(time.Second)
		shut.checkNoneSince(t, denied)
	}
}

// Workers and members read at the leader, and its sweep comes only each second.
func TestDenyEndsDeliveriesAtOnce(t *testing.T) {
	s := newSignIns(t)
	leader := s.leader("stored")
	shut := s.readOnlyAt(leader, "ann")
	shut.addNATS(s.natsAt(leader, "ann"))
	shut.got["a queue"] = nil
	go func() {
		for d, err := range must(shut.client.Queue(s.ctx, "work", "stored")).All(s.ctx) {
			if err == nil {
				shut.add("a queue", d.Value)
				d.Ack()
			}
		}
	}()
	defer s.publishTimes(leader)()
	s.await("first records", patience, func() error { return shut.allHave(0) })
	time.Sleep(rand.N(time.Second))
	if warning := s.deny(leader, "corp:ann", auth.RightRead); warning != "" {
		t.Errorf("the warning is %q", warning)
	}
	denied := time.Now().UnixNano()
	time.Sleep(2 * time.Second)
	shut.checkNoneSince(t, denied)
}

// A node cannot reach the catalog's leader while the ACLs change. Its subscribers get each message, or are disconnected.
func TestMessagesWaitForNewerACLs(t *testing.T) {
	s := newSignIns(t)
	from, victim, far := s.machines[0], s.machines[1], s.machines[2]
	s.leadCatalogAt(far)
	reader, writer, got := s.natsAt(victim, "ann"), s.natsAt(from, "bob"), 0
	must(reader.Subscribe("passed", func(*nats.Msg) { got++ }))
	s.ok(reader.Flush(), "flush")
	send := func(count int) {
		for range count {
			s.ok(writer.Publish("passed", nil), "publish")
			time.Sleep(100 * time.Millisecond)
		}
	}
	change := func(who string) {
		must(from.node().Catalog.AddRules(s.ctx, []auth.Rule{{Effect: auth.Allow, Who: who, Rights: []auth.Right{auth.RightRead}, Subject: "other"}}))
	}
	s.net.Cut(victim.ip, far.ip)
	s.net.Cut(far.ip, victim.ip)
	change("one")
	send(100)
	if got != 100 && reader.Stats().Reconnects == 0 {
		t.Errorf("without a link, the subscriber gets %d of 100 messages", got)
	}
	s.heal()
	s.await("recovery", patience, s.settled)
	victim.hangDisk(true)
	change("two")
	send(100) // the node disconnects its clients when it notices the disk
	before := reader.Stats().Reconnects
	if send(100); reader.Stats().Reconnects == before {
		t.Error("with a hung disk, the subscriber stays connected")
	}
}

func (s *signIns) leadCatalogAt(m *machine) {
	s.await("the catalog's leader", patience, func() error {
		if from := s.leaderOfCatalog(); from != m {
			return cmp.Or(from.node().Catalog.Group().Transfer(s.ctx, m.node().Self), errors.New("it has just moved"))
		}
		return nil
	})
}

// The node has heard of ACLs that its catalog does not get: at first because it is cut off, and then because a recovery
// has lost them.
func TestReadsWaitForNewerACLs(t *testing.T) {
	s := newSignIns(t)
	victim := s.machines[s.leader("stored").id%3]
	must(s.connect(client.WithCertificates(s.certs)).Publish(s.ctx, client.Message{Subject: "stored"}))
	p := victim.replica(victim.node().Catalog.State().Stream("stored").ID, 0)
	s.until("the record", func() bool { return p.High() == 1 })
	victim.isolate()
	guard := victim.node().Guard
	guard.HeardVersion(guard.Version() + 1)
	began := time.Now()
	for range 100 { // as a Fetch of 100 partitions does
		if rec, err := p.Record(0, 0); rec != nil || !errors.Is(err, &wire.Error{Code: wire.CodeNotLeader}) {
			t.Fatalf("got %v, %v", rec, err)
		}
	}
	if took := time.Since(began); took > 3*time.Second {
		t.Errorf("the reads took %v", took)
	}
	s.heal()
	s.await("the record", patience, func() error { return errorOf(p.Record(0, 0)) })
	if guard.Behind() {
		t.Error("each read still has to ask the catalog's leader")
	}
}

// deny denies a right on all subjects to a user, and returns the warning.
func (s *signIns) deny(at *machine, who string, right auth.Right) (warning string) {
	s.await("deny", patience, func() error {
		return s.admin(at, func(ctx context.Context, c *grpc.ClientConn) error {
			rule := &adminv1.Rule{Effect: "deny", Who: who, Rights: []string{string(right)}, Subject: ">"}
			added, err := adminv1.NewAccessServiceClient(c).AddRule(ctx, &adminv1.AddRuleRequest{Rule: rule})
			warning = added.GetWarning()
			return err
		})
	})
	return warning
}

// trusting is the TLS configuration of a client without a certificate.
func (s *signIns) trusting(m *machine) *tls.Config {
	secure := must(creds.Open(s.certs, creds.Client)).ClientConfig(m.ip.String(), "")
	secure.NextProtos, secure.GetClientCertificate = nil, nil
	return secure
}

// fetchAt passes on the values of stored from a follower, as a Kafka client does that reads in its zone, until ctx ends.
func (s *signIns) fetchAt(ctx context.Context, m *machine, token string, got func([]byte)) {
	from := onlyTo{m, s.newHost()}
	k := must(kgo.NewClient(kgo.SeedBrokers(m.address()), kgo.SASL(oauth.Auth{Token: token}.AsMechanism()),
		kgo.Dialer(func(ctx context.Context, _, address string) (net.Conn, error) {
			c, err := from.DialContext(ctx, address)
			if err != nil {
				return nil, err
			}
			return tls.Client(c, s.trusting(m)), nil
		})))
	defer k.Close()
	partition, request := kmsg.NewFetchRequestTopicPartition(), kmsg.NewPtrFetchRequest()
	partition.PartitionMaxBytes, request.MaxWaitMillis, request.MinBytes = 1<<20, 20_000, 1
	for ; ctx.Err() == nil; time.Sleep(time.Millisecond) {
		request.Topics = []kmsg.FetchRequestTopic{{Topic: "stored", Partitions: []kmsg.FetchRequestTopicPartition{partition}}}
		answer, err := request.RequestWith(ctx, k.SeedBrokers()[0])
		if err != nil || len(answer.Topics) == 0 || answer.Topics[0].Partitions[0].ErrorCode != 0 {
			time.Sleep(50 * time.Millisecond)
			continue
		}
		fetched, next := kgo.ProcessFetchPartition(kgo.ProcessFetchPartitionOpts{Offset: partition.FetchOffset}, &answer.Topics[0].Partitions[0], kgo.DefaultDecompressor(), nil)
		for _, r := range fetched.Records {
			got(r.Value)
		}
		partition.FetchOffset = next
	}
}

// natsAt connects a user to one node, and again whenever the connection ends.
func (s *signIns) natsAt(m *machine, user string) *nats.Conn {
	return must(nats.Connect(m.ip.String()+natsPort, nats.SetCustomDialer(onlyTo{m, s.newHost()}), nats.SkipHostLookup(), nats.Secure(s.trusting(m)),
		nats.Token(s.issuer.Token(user, time.Hour, "apps")), nats.MaxReconnects(-1), nats.ReconnectWait(50*time.Millisecond),
		nats.ErrorHandler(func(*nats.Conn, *nats.Subscription, error) {})))
}

// onlyTo dials one node, and no other.
type onlyTo struct {
	*machine
	from *Host
}

func (o onlyTo) DialContext(ctx context.Context, address string) (net.Conn, error) {
	if !strings.HasPrefix(address, o.ip.String()+":") {
		return nil, errors.New("no route to that node")
	}
	return o.from.DialContext(ctx, address)
}

// Dial implements nats.CustomDialer.
func (o onlyTo) Dial(_, address string) (net.Conn, error) { return o.DialContext(o.w.ctx, address) }

// publishTimes publishes the time, in a stream and to plain subscribers, until stop is called.
func (s *signIns) publishTimes(at *machine) (stop func()) {
	nc := s.natsAt(at, "publisher")
	go func() {
		for !nc.IsClosed() {
			now := fmt.Append(nil, time.Now().UnixNano())
			_, _ = nc.Publish("stored", now), nc.Publish("passed", now)
			time.Sleep(20 * time.Millisecond)
		}
	}()
	return nc.Close
}

// readers are the subscriptions of one user at one node.
type readers struct {
	got     map[string][]int64 // the times in the records, by reader
	offsets []uint64           // of the Go client's records
	client  *client.Client
	end     func()
}

func (s *signIns) readOnlyAt(m *machine, user string) *readers {
	r := &readers{got: map[string][]int64{"the Go client": nil, "Kafka": nil}}
	token := s.issuer.Token(user, time.Hour, "apps")
	c := must(client.Connect(s.ctx, m.address(), client.WithDialer(onlyTo{m, s.newHost()}.DialContext), client.WithCA(filepath.Join(s.certs, "ca.crt")),
		client.WithTokenSource(func(context.Context) (string, error) { return token, nil })))
	r.client = c
	sub := must(c.Subscribe(s.ctx, "stored", client.FromFirst()))
	go func() {
		for rec, err := range sub.All(s.ctx) {
			if err == nil {
				r.add("the Go client", rec.Value)
				r.offsets = append(r.offsets, rec.Offset)
			}
		}
	}()
	ctx, cancel := context.WithCancel(s.ctx)
	go s.fetchAt(ctx, m, token, func(value []byte) { r.add("Kafka", value) })
	r.end = func() {
		cancel()
		go c.Close()
	}
	return r
}

func (r *readers) add(reader string, value []byte) {
	r.got[reader] = append(r.got[reader], must(strconv.ParseInt(string(value), 10, 64)))
}

func (r *readers) addNATS(nc *nats.Conn) {
	for _, subject := range []string{"stored", "passed"} {
		r.got["NATS on "+subject] = nil
		must(nc.Subscribe(subject, func(m *nats.Msg) { r.add("NATS on "+subject, m.Data) }))
	}
	end := r.end
	r.end = func() {
		nc.Close()
		end()
	}
}

func (r *readers) checkNoneSince(t *testing.T, denied int64) {
	for _, reader := range namesOf(r.got) {
		if newest := slices.Max(r.got[reader]); newest >= denied {
			t.Errorf("%s gets a record from %v after the shut-out", reader, time.Duration(newest-denied))
		}
	}
}

// allHave returns an error unless each reader has a record from after a time.
func (r *readers) allHave(after int64) error {
	for _, reader := range namesOf(r.got) {
		if got := r.got[reader]; len(got) == 0 || slices.Max(got) <= after {
			return fmt.Errorf("%s has no new record", reader)
		}
	}
	return nil
}

func (r *readers) gapless() bool {
	for i, offset := range r.offsets {
		if offset != r.offsets[0]+uint64(i) {
			return false
		}
	}
	return true
}
