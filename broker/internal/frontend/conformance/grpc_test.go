//go:build sim || faults

package conformance_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

var grpcDoor = &adapter[*rpc]{
	description: description{
		name: "gRPC",
		requests: func(*testing.T) (all []string) {
			for file := range protoregistry.GlobalFiles.RangeFiles {
				for i := 0; i < file.Services().Len() && strings.HasPrefix(string(file.Package()), "tidewire."); i++ {
					all = append(all, methodsOf(file.Services().Get(i))...)
				}
			}
			return all
		},
		beside: map[string]string{
			"they describe, and return no record": "GetStream ListStreams ListErasures ListConsumers GetConsumer WatchNode",
			"they concern nodes": "GetNode GetForecast GetClusterForecast GetCluster GetActivity Examine CanStop TransferLeadership DrainNode UndrainNode RemoveNode KeepNode " +
				"Rebalance ListMoves GetConfig ReloadConfig ListEvents",
			"they concern rules and tokens":                  "ListRules AddRule RemoveRule Explain WhoAmI CreateToken ListTokens RevokeToken RevokeCertificate ListRevocations",
			"they concern the autopilot":                     "GetAutopilot SetAutopilot",
			"they concern backups":                           "SavePartition RestoreConsumer AddCopy ListCopies ForgetCopy",
			"they concern the sources in backups":            "HoldSources SaveSources RestoreSources",
			"they concern standby clusters":                  "SaveConsumers MirrorConsumers ReportMirrors SettleStream",
			"it concerns the data format":                    "UpgradeCluster",
			"they concern the progress of an import":         "GetImport FinishImport",
			"they concern losses":                            "RecoverPartition ListLosses DismissLosses",
			"they configure consumers, and return no record": "CreateConsumer UpdateConsumer CheckConsumerFilters PauseConsumer ResumeConsumer",
			"they concern quotas":                            "ListQuotas SetQuota RemoveQuota",
			"they concern clients":                           "ListClients GetClient DisconnectClients",
			"no other door has them":                         "UndeleteStream RejectRecord DiscardFailedJobs CheckQueue",
			"the console calls this method":                  "RedriveConsumer ListFailedJobs",
		},
	},
	dial: dialGRPC,
	do: []way[*rpc]{
		method(publish, "Produce", func(r *rpc, c *cell) ([]string, error) {
			return failure(r.Produce(c.ctx, &logv1.ProduceRequest{Message: messageOf(c.record)}))
		}),
		method(publish, "Produce origin", func(r *rpc, c *cell) ([]string, error) {
			m := messageOf(c.record)
			m.Origin = &logv1.Origin{Source: &logv1.Import{Name: c.site.newName("i"), Subject: m.Subject}, Tag: make([]byte, 8)}
			return failure(r.Produce(c.ctx, &logv1.ProduceRequest{Message: m}))
		}),
		method(publish, "ProduceStream", func(r *rpc, c *cell) ([]string, error) {
			call, err := r.ProduceStream(c.ctx)
			if err != nil {
				return nil, err
			}
			_ = call.Send(&logv1.ProduceStreamRequest{Messages: []*logv1.Message{messageOf(c.record)}}) // Recv has the error
			return failure(call.Recv())
		}),
		method(put, "PutValue", func(r *rpc, c *cell) ([]string, error) {
			return failure(r.PutValue(c.ctx, &logv1.PutValueRequest{Stream: c.name, Key: []byte(key), Value: c.record.Value}))
		}),
		method(put, "DeleteValue", func(r *rpc, c *cell) ([]string, error) {
			return failure(r.DeleteValue(c.ctx, &logv1.DeleteValueRequest{Stream: c.name, Key: []byte(key)}))
		}),
		method(restore, "RestoreRecords", func(r *rpc, c *cell) ([]string, error) { return nil, r.restore(c, c.end, c.record) }),
		method(read, "ConsumeStream", func(r *rpc, c *cell) ([]string, error) {
			return r.follow(c, &logv1.ConsumeStreamRequest{Filter: c.filter(), Start: FromFirst()})
		}),
		method(get, "Consume", func(r *rpc, c *cell) ([]string, error) { return r.get(c, false) }),
		method(newest, "Consume", func(r *rpc, c *cell) ([]string, error) { return r.get(c, true) }),
		method(newest, "GetValue", func(r *rpc, c *cell) ([]string, error) {
			got, err := r.GetValue(c.ctx, &logv1.GetValueRequest{Stream: c.name, Key: []byte(key)})
			return values(got.GetEntry().GetValue()), err
		}),
		method(newest, "GetHistory", func(r *rpc, c *cell) ([]string, error) {
			call, err := r.GetHistory(c.ctx, &logv1.GetHistoryRequest{Stream: c.name, Key: []byte(key)})
			if err != nil {
				return nil, err
			}
			got, err := call.Recv() // the store keeps one value of each key
			if errors.Is(err, io.EOF) {
				return nil, nil
			}
			return values(got.GetEntry().GetValue()), err
		}),
		method(consume, "ConsumeStream consumer", func(r *rpc, c *cell) ([]string, error) {
			return r.follow(c, &logv1.ConsumeStreamRequest{Filter: c.filter(), Consumer: c.joins()})
		}),
		method(consume, "ConsumeStream queue", func(r *rpc, c *cell) ([]string, error) {
			return r.follow(c, &logv1.ConsumeStreamRequest{Filter: c.filter(), Queue: c.joins()})
		}),
		method(createStream, "CreateStream", func(r *rpc, c *cell) ([]string, error) {
			return failure(r.CreateStream(c.ctx, &adminv1.CreateStreamRequest{Stream: &adminv1.Stream{Name: c.other()}}))
		}),
		method(updateStream, "UpdateStream", func(r *rpc, c *cell) ([]string, error) {
			return failure(r.UpdateStream(c.ctx, &adminv1.UpdateStreamRequest{Stream: &adminv1.Stream{Name: c.name, Retention: &adminv1.Retention{MaxRecords: 1e6}}}))
		}),
		method(deleteStream, "DeleteStream", func(r *rpc, c *cell) ([]string, error) {
			return failure(r.DeleteStream(c.ctx, &adminv1.DeleteStreamRequest{Name: c.name}))
		}),
		method(deleteStream, "PurgeStream", func(r *rpc, c *cell) ([]string, error) {
			return failure(r.PurgeStream(c.ctx, &adminv1.PurgeStreamRequest{Name: c.name, Force: true}))
		}),
		method(purge, "EraseRecords", (*rpc).purge),
		method(erase, "EraseRecords", (*rpc).erase),
		method(seekConsumer, "SeekConsumer", func(r *rpc, c *cell) ([]string, error) { return failure(r.SeekConsumer(c.ctx, seekOf(c))) }),
		method(removeConsumer, "DeleteStreamConsumer", func(r *rpc, c *cell) ([]string, error) {
			return failure(r.DeleteStreamConsumer(c.ctx, &adminv1.DeleteStreamConsumerRequest{Consumer: c.consumer(), Stream: c.stream.Name}))
		}),
		method(removeConsumer, "DeleteConsumer", func(r *rpc, c *cell) ([]string, error) {
			return failure(r.DeleteConsumer(c.ctx, &adminv1.DeleteConsumerRequest{Consumer: c.consumer()}))
		}),
	},
}

func methodsOf(s protoreflect.ServiceDescriptor) (names []string) {
	for i := range s.Methods().Len() {
		names = append(names, string(s.Methods().Get(i).Name()))
	}
	return names
}

// method returns a way whose name begins with that of its method.
func method(op operation, name string, do func(*rpc, *cell) ([]string, error)) way[*rpc] {
	return way[*rpc]{route{op, name, strings.Fields(name)[0]}, func(r *rpc, c *cell) ([]string, error) {
		got, err := do(r, c)
		return got, withGRPCID(err)
	}}
}

// withGRPCID adds the id of an error to its text, unless it is there.
func withGRPCID(err error) error {
	if _, _, details := Refusal(err); details["id"] != "" && !strings.Contains(err.Error(), details["id"]) {
		return fmt.Errorf("%w (%s)", err, details["id"])
	}
	return err
}

// rpc is a client of LogService and of the admin API.
type rpc struct {
	logv1.LogServiceClient
	adminv1.StreamServiceClient
	adminv1.ConsumerServiceClient
	adminv1.ClientServiceClient
	adminv1.FindingServiceClient
	adminv1.AccessServiceClient
}

func dialGRPC(u *user) *rpc {
	security := insecure.NewCredentials()
	if u.certs != "" {
		security = credentials.NewTLS(u.tls("h2"))
	}
	conn, err := grpc.NewClient(u.node.Addr().String(), grpc.WithTransportCredentials(security), grpc.WithPerRPCCredentials(u))
	if err != nil {
		u.t.Fatal(err)
	}
	u.t.Cleanup(func() { _ = conn.Close() })
	return &rpc{logv1.NewLogServiceClient(conn), adminv1.NewStreamServiceClient(conn), adminv1.NewConsumerServiceClient(conn), adminv1.NewClientServiceClient(conn),
		adminv1.NewFindingServiceClient(conn), adminv1.NewAccessServiceClient(conn)}
}

// GetRequestMetadata implements credentials.PerRPCCredentials.
func (u *user) GetRequestMetadata(context.Context, ...string) (map[string]string, error) {
	if u.token == "" {
		return nil, nil
	}
	return map[string]string{"authorization": "Bearer " + u.token}, nil
}

func (u *user) RequireTransportSecurity() bool { return u.token != "" }

func messageOf(m client.Message) *logv1.Message {
	out := &logv1.Message{Subject: m.Subject, Key: m.Key, Value: m.Value}
	for _, h := range m.Headers {
		out.Headers = append(out.Headers, &logv1.Header{Name: h.Name, Value: h.Value})
	}
	return out
}

func seekOf(c *cell) *adminv1.SeekConsumerRequest {
	return &adminv1.SeekConsumerRequest{Consumer: c.consumer(), To: &adminv1.SeekConsumerRequest_Next{Next: true}}
}

func (r *rpc) restore(c *cell, offset uint64, m client.Message) error {
	run := wire.Run{Base: offset, Time: uint64(time.Now().UnixMilli()), Batches: batchOf(c.t, m)}
	_, err := r.RestoreRecords(c.ctx, &adminv1.RestoreRecordsRequest{Id: c.stream.ID, Runs: run.AppendTo(nil)})
	return err
}

func (r *rpc) purge(c *cell) ([]string, error) {
	return failure(r.EraseRecords(c.ctx, &adminv1.EraseRecordsRequest{Name: c.name, Before: &adminv1.EraseRecordsRequest_Offset{Offset: c.end - 1}}))
}

func (r *rpc) erase(c *cell) ([]string, error) {
	return failure(r.EraseRecords(c.ctx, &adminv1.EraseRecordsRequest{Name: c.name, Subject: c.subject}))
}

func (r *rpc) get(c *cell, linearizable bool) ([]string, error) {
	got, err := r.Consume(c.ctx, &logv1.ConsumeRequest{Stream: c.name, Start: &logv1.Start{From: &logv1.Start_Offset{Offset: c.offset}},
		Partition: c.partition, Linearizable: linearizable})
	switch {
	case status.Code(err) == codes.OutOfRange:
		return nil, nil
	case err != nil || len(got.Records) == 0 || got.Records[0].Offset != c.offset:
		return nil, err
	}
	return values(got.Records[0].Value), nil
}

func (r *rpc) follow(c *cell, first *logv1.ConsumeStreamRequest) (got []string, err error) {
	call, err := r.ConsumeStream(c.ctx)
	if err != nil {
		return nil, err
	}
	_ = call.Send(first) // Recv has the error
	for !ended(got) {
		answer, err := call.Recv()
		if err != nil {
			return got, err
		}
		for _, record := range answer.Records {
			got = append(got, values(record.Value)...)
			if first.Queue != "" {
				_ = call.Send(&logv1.ConsumeStreamRequest{Answers: []*logv1.Answer{{Delivery: record.Delivery, Outcome: &logv1.Answer_Done{Done: true}}}})
			}
		}
		if p := answer.Problem; p != nil {
			return got, fmt.Errorf("%s (%s)", p.Message, cmp.Or(map[string]string{"DATA_LOSS": idOf(wire.CodeDataLoss)}[p.Reason], p.Reason))
		}
	}
	return got, nil
}
