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

// produceWithIDs publishes one record at a time, and repeats a request that fails. Its id must keep the record from
// being stored twice.
func (r *trial) produceWithIDs(stream string, publish func(ctx context.Context, id string) (offset uint64, err error)) {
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

func (r *trial) grpcWork() {
	service := logv1.NewLogServiceClient(must(grpcbalance.NewClient("tidewire:///"+r.addresses(clientPort, nil),
		grpcOptions(r.newHost())...)))
	r.produceWithIDs("grpc", func(ctx context.Context, id string) (uint64, error) {
		m := &logv1.Message{Subject: "grpc", Id: id, Value: valueOf(id)}
		answer, err := service.Produce(ctx, &logv1.ProduceRequest{Message: m})
		return answer.GetAck().GetOffset(), err
	})
}

// httpWork sends each request to any node, as a load balancer does.
func (r *trial) httpWork() {
	h := r.newHost()
	transport := &http.Transport{DialContext: func(ctx context.Context, _, address string) (net.Conn, error) {
		return h.DialContext(ctx, address)
	}}
	r.produceWithIDs("http", func(ctx context.Context, id string) (uint64, error) {
		url := "http://" + pick(r.machines...).address() + "/v1/publish/http?id=" + id
		request := must(http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(valueOf(id))))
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
	})
}
