//go:build sim

package sim

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidewire/tidewire/client/go/grpcbalance"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
)

// publisher makes one attempt to publish a record.
type publisher func(ctx context.Context, id string) (offset uint64, err error)

// produceWithIDs publishes one record at a time, and repeats a request that fails. Its id must keep the record from
// being stored twice.
func (r *trial) produceWithIDs(stream string, publish publisher) {
	r.create(&adminv1.Stream{Name: stream, Partitions: 1, IdWindow: durationpb.New(time.Hour)})
	acked := ledger{}
	r.goWriter("the producer of "+stream, func() {
		for r.pause(200 * time.Millisecond) {
			for id := fmt.Sprint(len(acked)); !acked.has(id); time.Sleep(20 * time.Millisecond) {
				ctx, cancel := context.WithTimeout(r.ctx, 3*time.Second)
				if offset, err := publish(ctx, id); err == nil {
					acked[id] = place{0, offset}
					r.counts[stream]++
				}
				cancel()
			}
		}
	})
	r.finally(func() { r.checkStored(stream, 1, acked) })
}

func (r *trial) grpcWork() { r.produceWithIDs("grpc", r.grpcPublisher("grpc")) }
func (r *trial) httpWork() { r.produceWithIDs("http", r.httpPublisher("http", r.machines...)) }

func (w *world) grpcPublisher(subject string) publisher {
	service := logv1.NewLogServiceClient(must(grpcbalance.NewClient("tidewire:///"+w.addresses(clientPort, nil),
		grpcOptions(w.newHost())...)))
	return func(ctx context.Context, id string) (uint64, error) {
		m := &logv1.Message{Subject: subject, Id: id, Value: w.value(id)}
		answer, err := service.Produce(ctx, &logv1.ProduceRequest{Message: m})
		return answer.GetAck().GetOffset(), err
	}
}

// httpPublisher sends each request to any of the machines, as a load balancer does.
func (w *world) httpPublisher(subject string, machines ...*machine) publisher {
	h := w.newHost()
	transport := &http.Transport{DialContext: func(ctx context.Context, _, address string) (net.Conn, error) {
		return h.DialContext(ctx, address)
	}}
	return func(ctx context.Context, id string) (uint64, error) {
		url := "http://" + pick(machines...).address() + "/v1/publish/" + subject + "?id=" + id
		request := must(http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(w.value(id))))
		answer, err := transport.RoundTrip(request)
		if err != nil {
			return 0, err
		}
		defer answer.Body.Close()
		if answer.StatusCode != http.StatusOK {
			return 0, errors.New(answer.Status)
		}
		var ack struct{ Offset uint64 }
		err = json.NewDecoder(answer.Body).Decode(&ack)
		return ack.Offset, err
	}
}
