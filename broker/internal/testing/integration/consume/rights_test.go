package consume_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/status"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/base/scope"
	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/broker/internal/node"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/auth/creds"
	"github.com/tidewire/tidewire/internal/catalog"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// teams is a node with the streams jobs and dead. The client team may do everything with them, reader may read all jobs, and guest may use the
// public ones.
type teams struct {
	t     *testing.T
	ca    *TestCA
	node  *node.Node
	jobs  *catalog.Stream
	dead  *catalog.Stream
	audit string
}

func startTeams(t *testing.T, change ...func(*env.Config)) *teams {
	t.Parallel()
	s := &teams{t: t, ca: NewCA(t), audit: filepath.Join(t.TempDir(), "audit")}
	s.node = StartSecure(t, s.ca, append(change, ServeNATS, func(c *env.Config) { c.AuditLog = s.audit })...)
	s.jobs, s.dead = CreateOn(t, s.node, catalog.StreamSpec{Name: "jobs"}), CreateOn(t, s.node, catalog.StreamSpec{Name: "dead"})
	LeaderOf(t, []*node.Node{s.node}, s.jobs)
	LeaderOf(t, []*node.Node{s.node}, s.dead)
	AddRules(t, s.node, Allow("team", auth.RightAdmin, ">"), Allow("reader", auth.RightRead, "jobs.**"),
		Allow("guest", auth.RightAdmin, "jobs.public"), Allow("guest", auth.RightAdmin, "dead.public"))
	return s
}

func (s *teams) client(name string) *client.Client {
	c, err := client.Connect(Short(s.t), s.node.Addr().String(), client.WithCertificates(s.ca.Client(name)))
	if err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() { c.Close() })
	return c
}

func (s *teams) grpc(name string) *grpc.ClientConn {
	dir, err := creds.Open(s.ca.Client(name), creds.Client)
	if err != nil {
		s.t.Fatal(err)
	}
	conn, err := grpc.NewClient(s.node.Addr().String(), grpc.WithTransportCredentials(credentials.NewTLS(dir.ClientConfig("127.0.0.1", "h2"))))
	if err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() { conn.Close() })
	return conn
}

func (s *teams) nats(name string) *NatsClient {
	c := ConnectNATS(s.t, s.node, "", NatsTLS(s.t, s.ca.Client(name)))
	c.Expect("PONG")
	return c
}

// join joins the queue and leaves it. It returns what that has changed.
func (s *teams) join(c *client.Client, name, filter string, options ...client.QueueOption) (string, error) {
	q, err := c.Queue(Short(s.t), name, filter, options...)
	if err != nil {
		return "", err
	}
	return q.Changed(), q.Close()
}

func (s *teams) config(name string) wire.ConsumerConfig {
	return consume.Of(ReplicaOn(s.t, s.node, s.jobs)).States(name)[0].Config
}

func (s *teams) audited(text string) {
	s.t.Helper()
	Eventually(s.t, "the audit log has: "+text, func() bool { log, _ := os.ReadFile(s.audit); return strings.Contains(string(log), text) })
}

func TestJoinTellsWhatItChanges(t *testing.T) {
	s := startTeams(t)
	team := s.client("team")
	for _, step := range []struct {
		filter  string
		options []client.QueueOption
		changed string
	}{
		{"jobs.a", []client.QueueOption{client.AckWait(time.Minute), client.DeadLetter("dead.jobs")}, ""},
		{"jobs.a", nil, ""},
		{"jobs.a", []client.QueueOption{client.AckWait(5 * time.Minute), client.DeadLetter("")}, `joining changes consumer "workers": AckWait from 1m0s to 5m0s, DeadLetter from "dead.jobs" to ""`},
		{"jobs.a", []client.QueueOption{client.MoreFilters("jobs.é")}, `joining changes consumer "workers": the filter from ["jobs.a"] to ["jobs.a" "jobs.é"]`},
	} {
		if changed, err := s.join(team, "workers", step.filter, step.options...); err != nil || changed != step.changed {
			t.Fatalf("the change is %q, %v; want %q", changed, err, step.changed)
		}
	}
	s.audited("AckWait from 1m0s to 5m0s")

	call, err := logv1.NewLogServiceClient(s.grpc("team")).ConsumeStream(Short(t))
	if err != nil {
		t.Fatal(err)
	}
	_ = call.Send(&logv1.ConsumeStreamRequest{Queue: "workers", Filter: "jobs.>"}) // Header has the error
	if header, err := call.Header(); err != nil || !strings.Contains(fmt.Sprint(header["tidewire-consumer-changed"]), `the filter from ["jobs.a" `) {
		t.Errorf("gRPC gets the header %v, %v", header, err)
	}
}

func TestRefusedJoinNamesNoSubject(t *testing.T) {
	s := startTeams(t)
	PutConsumer(t, s.node, s.jobs.ID, "workers", queueOf("jobs.merger"))
	_, err := s.join(s.client("guest"), "workers", "jobs.public")
	if !errors.Is(err, client.ErrDenied) || strings.Contains(err.Error(), "merger") {
		t.Errorf("the guest gets %v", err)
	}
	s.audited("jobs.merger")
}

func TestQueueNeedsTheRightToItsDeadLetters(t *testing.T) {
	s := startTeams(t)
	ctx, reader := Short(t), s.client("reader")
	early, err := reader.Queue(ctx, "workers", "jobs.>")
	if err != nil {
		t.Fatal(err)
	}
	defer early.Close()
	if _, err := s.join(s.client("team"), "workers", "jobs.>", client.DeadLetter("dead.jobs")); err != nil {
		t.Fatal(err)
	}
	if err := early.Each(ctx, func(client.Delivery) error { return nil }); !errors.Is(err, client.ErrDenied) {
		t.Errorf("a worker from before the dead letters ends with %v", err)
	}
	for _, options := range [][]client.QueueOption{nil, {client.AckWait(time.Hour)}} {
		if _, err := s.join(reader, "workers", "jobs.>", options...); !errors.Is(err, client.ErrDenied) || !strings.Contains(err.Error(), `consumer "workers" exists`) {
			t.Errorf("joining with %d options: %v", len(options), err)
		}
	}
	api := adminv1.NewConsumerServiceClient(s.grpc("reader"))
	if _, err := api.DeleteConsumer(ctx, &adminv1.DeleteConsumerRequest{Consumer: "workers"}); status.Code(err) != codes.PermissionDenied {
		t.Errorf("removing: %v", err)
	}
	if got, err := api.GetConsumer(ctx, &adminv1.GetConsumerRequest{Consumer: "workers"}); err != nil || got.Consumer.Queue.DeadLetter != "dead.jobs" {
		t.Errorf("looking: %v, %v", got, err)
	}
}

// A queue reaches a stream that is made later, although no program has joined it there.
func TestQueueInLaterStream(t *testing.T) {
	s := startTeams(t)
	team, guest := s.client("team"), s.client("guest")
	if _, err := s.join(team, "wide", "*.new.>", client.JoinAll(), client.MaxDeliveries(2), client.DeadLetter("dead.jobs")); err != nil {
		t.Fatal(err)
	}
	if _, err := team.CreateStream(Short(t), client.StreamConfig{Name: creds.NewToken(creds.Fingerprint{}).Credentials()}); !strings.Contains(fmt.Sprint(err), "a token stands") {
		t.Errorf("a stream with a token as its name: %v", err)
	}
	later := CreateOn(t, s.node, catalog.StreamSpec{Name: "later"})
	AddRules(t, s.node, Allow("guest", auth.RightRead, "later.new.eu"))
	if _, err := s.join(guest, "wide", "later.new.eu"); !errors.Is(err, client.ErrDenied) {
		t.Errorf("the guest takes the name: %v", err)
	}
	if changed, err := s.join(team, "wide", "*.new.>", client.JoinAll()); err != nil || changed != "" {
		t.Fatal(changed, err)
	}
	if got := consume.Of(ReplicaOn(t, s.node, later)).States("wide")[0].Config; got.MaxDeliveries != 2 || got.DeadLetter != "dead.jobs" {
		t.Errorf("the later stream has %+v", got)
	}
	PutConsumer(t, s.node, s.jobs.ID, "own", queueOf("jobs.>"))
	if _, err := s.join(guest, "own", "later.new.eu"); err != nil {
		t.Errorf("a queue that does not reach the stream keeps its name from the guest: %v", err)
	}

	ReplicaOn(t, s.node, s.jobs).Raft.Close()
	if _, err := s.join(guest, "new", "later.new.eu"); err != nil {
		t.Errorf("while another stream does not answer, the guest gets %v", err)
	}
}

// Clients ask for a new name at the same time, and each may read only its own filter. One gets the consumer.
func TestOneOfManyMakesTheConsumer(t *testing.T) {
	s := startTeams(t)
	part := consume.Of(ReplicaOn(t, s.node, s.jobs))
	var all sync.WaitGroup
	made := make(chan string, 16)
	for i := range cap(made) {
		all.Go(func() {
			own := fmt.Sprint("jobs.", i)
			may := func(_ auth.Action, _ string, subjects ...string) error {
				if subjects[0] != own {
					return auth.ErrDenied
				}
				return nil
			}
			if _, err := part.Configure(t.Context(), &wire.Consume{Consumer: "billing", Config: Positions(own)}, consume.Applicant{May: may}); err == nil {
				made <- own
			}
		})
	}
	all.Wait()
	if len(made) != 1 || s.config("billing").Filters[0] != <-made {
		t.Errorf("%d more clients have made the consumer, which reads %q", len(made), s.config("billing").Filters)
	}
}

// The consumer gets a wider filter after the admin API has authorized its removal.
func TestLeaderChangesOnlyWhatWasAuthorized(t *testing.T) {
	s := startTeams(t)
	putRedriveQueue(t, s.node, s.jobs, 0, "jobs.>", 0)
	changed, err := s.node.Consumers.ChangeConsumer(context.Background(), api.ConsumerChange{Name: redriveQueue, Remove: true, Streams: []uint64{s.jobs.ID},
		Authorized: []scope.Consumer{{Reads: []string{"jobs.public"}}}})
	if _, exists := consume.Of(ReplicaOn(t, s.node, s.jobs)).Stored(redriveQueue); err != nil || len(changed) > 0 || !exists {
		t.Errorf("changed %v, %v; the consumer exists: %t", changed, err, exists)
	}
}

// The guest has the rights to the consumer in one partition only, so it changes nothing in that stream.
func TestConsumerNeedsTheRightsInAllPartitions(t *testing.T) {
	s := startTeams(t)
	st := CreateOn(t, s.node, catalog.StreamSpec{Name: "two", Partitions: 2})
	AddRules(t, s.node, Allow("guest", auth.RightRead, "two.public"))
	for number, filter := range []string{"two.public", "two.>"} {
		putRedriveQueue(t, s.node, st, uint32(number), filter, 0)
	}
	if _, err := adminv1.NewConsumerServiceClient(s.grpc("guest")).DeleteConsumer(Short(t), &adminv1.DeleteConsumerRequest{Consumer: redriveQueue}); status.Code(err) != codes.PermissionDenied {
		t.Error(err)
	}
}

// The queue of another team has the name under which a redrive notes its progress.
func TestRedriveMovesNoQueueOfOthers(t *testing.T) {
	s := startTeams(t)
	PutConsumer(t, s.node, s.dead.ID, "workers.redrive", queueOf("dead.secret"))
	if _, err := s.join(s.client("guest"), "workers", "jobs.public", client.DeadLetter("dead.public")); err != nil {
		t.Fatal(err)
	}
	if _, err := s.client("team").Publish(Short(t), client.Message{Subject: "dead.public", Headers: []client.Header{
		{Name: "Tidewire-Consumer", Value: []byte("workers")}, {Name: "Tidewire-Subject", Value: []byte("jobs.public")}}}); err != nil {
		t.Fatal(err)
	}
	api := adminv1.NewConsumerServiceClient(s.grpc("guest"))
	for _, want := range []uint32{1, 0} {
		if got, err := api.RedriveConsumer(Short(t), &adminv1.RedriveConsumerRequest{Consumer: "workers", Republish: true}); err != nil || got.Published != want {
			t.Fatalf("got %v and %v, want %d letters", got, err, want)
		}
		if other := consume.Of(ReplicaOn(t, s.node, s.dead)).States("workers.redrive"); want == 1 && other[0].Floor != 0 {
			t.Errorf("the other queue has moved to %d", other[0].Floor)
		}
		if _, err := adminv1.NewConsumerServiceClient(s.grpc("team")).DeleteConsumer(Short(t), &adminv1.DeleteConsumerRequest{Consumer: "workers.redrive"}); want == 1 && err != nil {
			t.Fatal(err) // that the name is free must not make the second redrive forget the first
		}
	}
}

func TestConsumersBetweenNATSAndOtherDoors(t *testing.T) {
	s := startTeams(t)
	ask := func(c *NatsClient, request, body string) (refused bool) {
		var answer struct{ Error *struct{} }
		c.Ask("$JS.API.CONSUMER."+request, body, &answer)
		return answer.Error != nil
	}
	create := func(c *NatsClient, name, settings string) (refused bool) {
		return ask(c, "DURABLE.CREATE.jobs."+name, fmt.Sprintf(`{"stream_name":"jobs","config":{"durable_name":%q,"ack_policy":"explicit",%s}}`, name, settings))
	}
	team := s.nats("team")

	PutConsumer(t, s.node, s.jobs.ID, "jobs.workers", queueOf("jobs.>"))
	if !create(s.nats("guest"), "workers", `"filter_subject":"jobs.public"`) || !slices.Equal(s.config("jobs.workers").Filters, []string{"jobs.>"}) {
		t.Error("the guest takes over the queue")
	}
	if create(team, "workers", `"filter_subject":"jobs.a"`) {
		t.Fatal("the team cannot take over its queue")
	}
	s.audited("takes over the queue")
	if _, err := s.join(s.client("team"), "jobs.workers", "jobs.b"); !errors.Is(err, client.ErrConsumerExists) || !strings.Contains(err.Error(), `from ["jobs.a"] to ["jobs.b"]`) {
		t.Errorf("joining a consumer of NATS with another filter: %v", err)
	}

	guest := s.nats("guest")
	if create(guest, "pull", `"filter_subject":"jobs.public"`) {
		t.Fatal("the guest cannot make a consumer")
	}
	guest.Say(fmt.Sprintf("PUB $JS.API.CONSUMER.MSG.NEXT.jobs.pull %s 0\r\n\r\n", guest.Inbox))
	Eventually(t, "the guest waits", func() bool {
		var info struct {
			Waiting int `json:"num_waiting"`
		}
		team.Ask("$JS.API.CONSUMER.INFO.jobs.pull", "", &info)
		return info.Waiting == 1
	})
	create(team, "pull", `"filter_subject":"jobs.>"`)
	if _, text := guest.Message(); !strings.Contains(text, "409") {
		t.Errorf("after a wider filter, the guest's request gets %q", text)
	}

	if create(team, "push", `"deliver_subject":"elsewhere"`) {
		t.Fatal("the team cannot make a push consumer")
	}
	reader := s.nats("reader")
	if ask(reader, "INFO.jobs.push", "") || !ask(reader, "PAUSE.jobs.push", "{}") {
		t.Error("the reader cannot look at the push consumer, or can pause it")
	}
	const ack = "PUB $JS.ACK.jobs.push.1.1.1.1.0 0\r\n\r\n"
	reader.Say(ack + "PING\r\n") // a subscriber needs only the right to read
	reader.Expect("PONG")
	guest.Say(ack)
	guest.Violation("Publish")
}
