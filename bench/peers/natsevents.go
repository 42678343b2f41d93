package main

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	client "github.com/tidewire/tidewire/client/go"
)

// This file lets events (faults and bulk operations; see events.go) run on JetStream. Its exported methods implement
// eventSystem, which documents them.

// natsRetry is the time after which a publish, a pull or a delivery without an answer is repeated.
const natsRetry = time.Second

// natsSession connects to the first node, which never gets a fault. nats.go would take minutes to leave a faulty node.
func natsSession(s *server) (jetstream.JetStream, error) {
	nc, err := nats.Connect(s.address, nats.DontRandomize(), nats.MaxReconnects(-1),
		nats.ReconnectWait(50*time.Millisecond))
	if err != nil {
		return nil, err
	}
	return jetstream.New(nc)
}

// natsRequest repeats a request until it succeeds. A cluster may not answer at all while it elects a leader.
func natsRequest(ctx context.Context, request func(context.Context) error) error {
	return eventually(ctx, func() error {
		ctx, cancel := context.WithTimeout(ctx, natsRetry)
		defer cancel()
		return request(ctx)
	})
}

// OpenProbe connects the probe's publisher and consumers. The consumers acknowledge each message: with AckAll, an ack
// would also cover an earlier delivery that a fault has lost.
func (*jetStream) OpenProbe(ctx context.Context, s *server, deliver func([]byte), _ func(error)) (publishFunc, error) {
	in, err := natsSession(s)
	if err != nil {
		return nil, err
	}
	streams := partitionStreams(probeSpec)
	for i, name := range streams {
		if err := natsLead(ctx, in, name, s.nodes[i%len(s.nodes)].address); err != nil {
			return nil, err
		}
		c, err := in.CreateConsumer(ctx, name, jetstream.ConsumerConfig{
			Durable:       groupName,
			AckWait:       natsRetry,
			MaxAckPending: -1,
		})
		if err != nil {
			return nil, err
		}
		_, err = c.Consume(func(m jetstream.Msg) {
			deliver(m.Data())
			_ = m.Ack() // a lost ack shows as a repeat
		}, jetstream.PullExpiry(natsRetry))
		if err != nil {
			return nil, err
		}
	}
	out, err := natsSession(s)
	return func(ctx context.Context, m client.Message, done func(client.Ack, error)) error {
		m = natsPartitioned{streams: streams}.routed(m)
		go func() {
			done(client.Ack{}, natsRequest(ctx, func(ctx context.Context) error {
				_, err := out.Publish(ctx, m.Subject, m.Value, jetstream.WithMsgID(string(m.Key)))
				return err
			}))
		}()
		return nil
	}, err
}

// natsLead makes a server the leader of a stream. JetStream does not spread leaders evenly by itself.
func natsLead(ctx context.Context, js jetstream.JetStream, stream, server string) error {
	return eventually(ctx, func() error {
		leader, err := natsSettled(ctx, js, stream, 3)
		if err != nil || leader == server {
			return err
		}
		request := fmt.Appendf(nil, `{"placement":{"preferred":%q}}`, server)
		if _, err := js.Conn().Request("$JS.API.STREAM.LEADER.STEPDOWN."+stream, request, natsRetry); err != nil {
			return err
		}
		return fmt.Errorf("%s does not lead %s", server, stream)
	})
}

// natsSettled waits until a stream has the given number of replicas, all up to date. It returns the leader's address.
func natsSettled(ctx context.Context, js jetstream.JetStream, stream string, replicas int) (leader string, err error) {
	lags := func(r *jetstream.PeerInfo) bool { return !r.Current }
	err = natsRequest(ctx, func(ctx context.Context) error {
		st, err := js.Stream(ctx, stream)
		if err != nil {
			return err
		}
		at := st.CachedInfo().Cluster
		if at == nil || at.Leader == "" || len(at.Replicas) != replicas-1 || slices.ContainsFunc(at.Replicas, lags) {
			return fmt.Errorf("the replicas of %s are not current", stream)
		}
		leader = at.Leader
		return nil
	})
	return leader, err
}

func (*jetStream) WatchLeaders(ctx context.Context, s *server, leads func(int, string)) error {
	js, err := natsSession(s)
	if err != nil {
		return err
	}
	elections, err := js.Conn().SubscribeSync("$JS.EVENT.ADVISORY.STREAM.LEADER_ELECTED.*")
	if err != nil {
		return err
	}
	streams := partitionStreams(probeSpec)
	for i, name := range streams {
		leader, err := natsSettled(ctx, js, name, 3)
		if err != nil {
			return err
		}
		leads(i, leader)
	}
	for {
		m, err := elections.NextMsgWithContext(ctx)
		if err != nil {
			return err
		}
		var elected struct{ Stream, Leader string }
		if err := json.Unmarshal(m.Data, &elected); err != nil {
			return err
		}
		leads(slices.Index(streams, elected.Stream), elected.Leader)
	}
}

func (*jetStream) AwaitCanStop(ctx context.Context, s *server, _ int) error {
	js, err := natsSession(s)
	if err != nil {
		return err
	}
	defer js.Conn().Close()
	for _, name := range partitionStreams(probeSpec) {
		if _, err := natsSettled(ctx, js, name, 3); err != nil {
			return err
		}
	}
	return nil
}

// CreateBulk creates one stream, because a fast batch cannot span several. If the stream exists, it changes its replicas.
func (*jetStream) CreateBulk(ctx context.Context, s *server, replicas int) (string, error) {
	js, err := natsSession(s)
	if err != nil {
		return "", err
	}
	config := jetstream.StreamConfig{Name: bulkName, Replicas: replicas, AllowBatchPublish: true}
	if _, err := js.CreateOrUpdateStream(ctx, config); err != nil {
		return "", err
	}
	return natsSettled(ctx, js, bulkName, replicas)
}

func (j *jetStream) ReplicateBulk(ctx context.Context, s *server) error {
	_, err := j.CreateBulk(ctx, s, 3)
	return err
}

// BackUpBulk writes a snapshot of the stream to a file.
func (*jetStream) BackUpBulk(ctx context.Context, s *server) error {
	js, err := natsSession(s)
	if err != nil {
		return err
	}
	chunks, err := js.Conn().SubscribeSync(nats.NewInbox())
	if err != nil {
		return err
	}
	request := fmt.Appendf(nil, `{"deliver_subject":%q}`, chunks.Subject)
	m, err := js.Conn().RequestWithContext(ctx, "$JS.API.STREAM.SNAPSHOT."+bulkName, request)
	if err != nil {
		return err
	}
	var answer struct{ Error *jetstream.APIError }
	if json.Unmarshal(m.Data, &answer) != nil || answer.Error != nil {
		return fmt.Errorf("JetStream answers %q", m.Data)
	}
	f, err := os.Create(filepath.Join(s.dir, "backup"))
	if err != nil {
		return err
	}
	defer f.Close()
	for {
		m, err := chunks.NextMsgWithContext(ctx)
		if err != nil {
			return err
		}
		if status := m.Header.Get("Status"); status != "" && status != "204" {
			return fmt.Errorf("the snapshot ends with %v", m.Header)
		}
		if len(m.Data) == 0 {
			return f.Sync()
		}
		if _, err := f.Write(m.Data); err != nil {
			return err
		}
		_ = m.Respond(nil) // flow control; if it fails, the snapshot ends with a status
	}
}

func (*jetStream) CreatePartitions(ctx context.Context, s *server, n int) error {
	js, err := natsSession(s)
	if err != nil {
		return err
	}
	return idleStreams(Spec{Streams: n + 1}, func(name string) error {
		return natsRequest(ctx, func(ctx context.Context) error {
			_, err := js.CreateStream(ctx, jetstream.StreamConfig{Name: name, Replicas: 3})
			return err
		})
	})
}
