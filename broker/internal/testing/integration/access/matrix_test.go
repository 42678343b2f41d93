package access_test

import (
	"bytes"
	"cmp"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	reflectpb "google.golang.org/grpc/reflection/grpc_reflection_v1"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/catalog"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// cell is one way to use a frame.
type cell struct {
	what    string
	allowed []Role    // the others get DENIED
	always  wire.Code // if not 0, all clients get this error, as the frame is not for clients
	do      func(m *Matrix, p *WireClient) wire.Code
}

// notForClients is a frame that only nodes send.
func notForClients(op wire.Op) []cell {
	return []cell{{what: "sent by a client", always: wire.CodeState, do: func(_ *Matrix, p *WireClient) wire.Code {
		p.Send(wire.Frame{Op: op, Corr: 1}.AppendTo(nil))
		return p.Outcome()
	}}}
}

// importIn finishes a sequence of an import.
func importIn(stream, subject string) func(*Matrix, *WireClient) wire.Code {
	return func(m *Matrix, p *WireClient) wire.Code {
		source := wire.Source{Import: wire.IDOf("nightly"), Subject: subject}
		return p.Ask(&wire.Import{Stream: m.Node.Catalog.State().Stream(stream).ID, Source: source, Finished: 1})
	}
}

var wireMatrix = map[wire.Op][]cell{
	wire.OpHello: {{what: "twice", always: wire.CodeState, do: func(_ *Matrix, p *WireClient) wire.Code { return p.Ask(Hello()) }}},
	wire.OpPing: {{what: "", allowed: Clients, do: func(_ *Matrix, p *WireClient) wire.Code {
		p.Send(wire.Ping{}.AppendTo(nil, wire.OpPing, 0))
		return p.Outcome()
	}}},
	wire.OpPong: {{what: "", allowed: Clients, do: func(_ *Matrix, p *WireClient) wire.Code {
		p.Send(wire.Ping{}.AppendTo(wire.Ping{}.AppendTo(nil, wire.OpPong, 0), wire.OpPing, 0)) // PONG has no answer
		return p.Outcome()
	}}},
	wire.OpMetadata: {
		{what: "all", allowed: Clients, do: func(_ *Matrix, p *WireClient) wire.Code { return p.Ask(&wire.Metadata{Select: wire.SelectAll}) }},
		{what: "stream", allowed: Involved, do: func(_ *Matrix, p *WireClient) wire.Code {
			return p.Ask(&wire.Metadata{Select: wire.SelectStream, Name: "orders"})
		}},
		{what: "another stream", allowed: Admins, do: func(_ *Matrix, p *WireClient) wire.Code {
			return p.Ask(&wire.Metadata{Select: wire.SelectStream, Name: "secret"})
		}},
		{what: "filter", allowed: Subscribers, do: func(_ *Matrix, p *WireClient) wire.Code {
			return p.Ask(&wire.Metadata{Select: wire.SelectFilter, Name: "orders.>"})
		}},
		{what: "too wide a filter", allowed: Admins, do: func(_ *Matrix, p *WireClient) wire.Code {
			return p.Ask(&wire.Metadata{Select: wire.SelectFilter, Name: "*.>"})
		}},
		{what: "subject", allowed: Publishers, do: func(_ *Matrix, p *WireClient) wire.Code {
			return p.Ask(&wire.Metadata{Select: wire.SelectSubject, Name: "orders.new"})
		}},
		{what: "subject without stream", allowed: Admins, do: func(m *Matrix, p *WireClient) wire.Code {
			m.Names++
			return p.Ask(&wire.Metadata{Select: wire.SelectSubject, Name: fmt.Sprint("auto", m.Names), Create: true})
		}},
	},
	wire.OpCreate: {
		{what: "in its subjects", allowed: Creators, do: func(m *Matrix, p *WireClient) wire.Code {
			m.Names++
			return p.Ask(&wire.CreateStream{Name: fmt.Sprint("s", m.Names), Subjects: []string{fmt.Sprint("made.s", m.Names)}})
		}},
		{what: "partly outside", allowed: Admins, do: func(m *Matrix, p *WireClient) wire.Code {
			m.Names++
			return p.Ask(&wire.CreateStream{Name: fmt.Sprint("s", m.Names), Subjects: []string{fmt.Sprint("made.s", m.Names), fmt.Sprint("out", m.Names)}})
		}},
	},
	wire.OpDelete: {
		{what: "stream", allowed: Creators, do: func(m *Matrix, p *WireClient) wire.Code { return p.Ask(&wire.DeleteStream{Name: m.Fresh().Name}) }},
		{what: "no stream", allowed: nil, do: func(_ *Matrix, p *WireClient) wire.Code {
			if code := p.Ask(&wire.DeleteStream{Name: "absent"}); code != wire.CodeUnknownStream { // only the administrator learns that
				return code
			}
			return wire.CodeDenied
		}},
	},
	wire.OpOpen: {
		{what: "stream", allowed: Involved, do: func(m *Matrix, p *WireClient) wire.Code { return m.Open(p, "orders") }},
		{what: "another stream", allowed: Admins, do: func(m *Matrix, p *WireClient) wire.Code { return m.Open(p, "secret") }},
	},
	wire.OpPublish: {
		{what: "", allowed: Publishers, do: func(m *Matrix, p *WireClient) wire.Code {
			if code := m.Open(p, "orders"); code != 0 {
				return code
			}
			p.Send(wire.AppendPublish(nil, p.Corr, Batch(m.T, 0, Message{Subject: "orders.new", Key: "", Value: "v"})))
			return p.Outcome()
		}},
	},
	wire.OpImport: {
		{what: "", allowed: Publishers, do: importIn("orders", "orders.new")},
		{what: "another stream", allowed: Admins, do: importIn("secret", "secret.new")},
	},
	wire.OpImported: notForClients(wire.OpImported),
	wire.OpAnnounce: {{what: "", allowed: Involved, do: func(m *Matrix, p *WireClient) wire.Code {
		if code := m.Open(p, "orders"); code != 0 {
			return code
		}
		p.Send(wire.Announce{RecordBytes: wire.MaxBatch, BodyBytes: wire.MaxBatch + 100}.AppendTo(nil, p.Corr))
		if code := p.Outcome(); code != wire.CodeTooLarge { // like OPEN, it has no subject: PUBLISH decides
			return cmp.Or(code, wire.CodeState)
		}
		return 0
	}}},
	wire.OpClose: {{what: "", allowed: Involved, do: func(m *Matrix, p *WireClient) wire.Code {
		if code := m.Open(p, "orders"); code != 0 {
			return code
		}
		p.Send(wire.AppendEmpty(nil, wire.OpClose, p.Corr))
		return p.Outcome()
	}}},
	wire.OpFetch: {
		{what: "", allowed: Subscribers, do: func(m *Matrix, p *WireClient) wire.Code {
			return p.Ask(&wire.Fetch{Stream: m.Node.Catalog.State().Stream("orders").ID, Start: wire.Start{From: wire.FromFirst}, MaxBytes: 1 << 20})
		}},
		{what: "another stream", allowed: Admins, do: func(m *Matrix, p *WireClient) wire.Code {
			return p.Ask(&wire.Fetch{Stream: m.Node.Catalog.State().Stream("secret").ID, Start: wire.Start{From: wire.FromFirst}, MaxBytes: 1 << 20})
		}},
		{what: "filter too wide", allowed: Admins, do: func(m *Matrix, p *WireClient) wire.Code {
			return p.Ask(&wire.Fetch{Stream: m.Node.Catalog.State().Stream("orders").ID, Start: wire.Start{From: wire.FromFirst}, MaxBytes: 1 << 20, Filter: ">"})
		}},
	},
	wire.OpSub: {
		{what: "", allowed: Subscribers, do: (*Matrix).Subscribe},
		{what: "too wide", allowed: Admins, do: func(_ *Matrix, p *WireClient) wire.Code { return p.Ask(&wire.Subscribe{Filter: ">", Credit: 1}) }},
		{what: "wildcard", allowed: Admins, do: func(_ *Matrix, p *WireClient) wire.Code { return p.Ask(&wire.Subscribe{Filter: "*.new", Credit: 1}) }},
	},
	wire.OpCredit: {{what: "", allowed: Subscribers, do: func(m *Matrix, p *WireClient) wire.Code {
		if code := m.Subscribe(p); code != 0 {
			return code
		}
		p.Send(wire.Credit{Bytes: 1}.AppendTo(nil, p.Corr))
		return 0
	}}},
	wire.OpUnsub: {{what: "", allowed: Subscribers, do: func(m *Matrix, p *WireClient) wire.Code {
		if code := m.Subscribe(p); code != 0 {
			return code
		}
		p.Send(wire.AppendEmpty(nil, wire.OpUnsub, p.Corr))
		for {
			if f, err := p.Read(); err != nil || f.Op == wire.OpOK {
				return 0
			}
		}
	}}},
	wire.OpConsume: {
		{what: "", allowed: Subscribers, do: func(m *Matrix, p *WireClient) wire.Code { return m.Consume(p, "orders.>", "") }},
		{what: "too wide", allowed: Admins, do: func(m *Matrix, p *WireClient) wire.Code { return m.Consume(p, ">", "") }},
		{what: "with dead letters", allowed: Admins, do: func(m *Matrix, p *WireClient) wire.Code { return m.Consume(p, "orders.>", "secret.dead") }},
	},
	wire.OpConsumed: {{what: "", allowed: Subscribers, do: func(m *Matrix, p *WireClient) wire.Code {
		if code := m.Consume(p, "orders.>", ""); code != 0 {
			return code
		}
		p.Recv(wire.OpOwner)
		p.Send((&wire.Consumed{Stream: m.Node.Catalog.State().Stream("orders").ID, Count: 1 << 40, Outcome: wire.OutcomeDone}).AppendTo(nil, p.Corr))
		if code := p.Outcome(); code != wire.CodeNotHeld {
			return code
		}
		return 0
	}}},
	wire.OpOwner: {{what: "", allowed: Subscribers, do: func(m *Matrix, p *WireClient) wire.Code {
		if code := m.Consume(p, "orders.>", ""); code != 0 {
			return code
		}
		p.Recv(wire.OpOwner)
		p.Send(wire.Ownership{Change: wire.OwnershipReturned}.AppendTo(nil, p.Corr))
		return p.Outcome()
	}}},
	wire.OpLag: {{what: "", allowed: Subscribers, do: func(m *Matrix, p *WireClient) wire.Code {
		if code := m.Consume(p, "orders.>", ""); code != 0 {
			if p.Ask(wire.Lag{Member: p.Corr}) == 0 {
				return 0
			}
			return code
		}
		p.Recv(wire.OpOwner)
		return p.Ask(wire.Lag{Member: p.Corr})
	}}},
	wire.OpPoll: {{what: "", allowed: Admins, do: func(m *Matrix, p *WireClient) wire.Code {
		code := m.Consume(p, "orders.>", "secret.dead")
		if p.Send(wire.Poll{Number: 1}.AppendTo(nil, p.Corr)); code == 0 {
			p.Recv(wire.OpPoll)
		}
		Alive(p.T.(*testing.T), p) // a client that is no member gets no answer
		return code
	}}},
	wire.OpPaused: {{what: "", allowed: Subscribers, do: func(m *Matrix, p *WireClient) wire.Code {
		code := m.Consume(p, "orders.>", "")
		if code == 0 {
			p.Recv(wire.OpOwner)
		}
		p.Send(wire.Paused{Paused: true}.AppendTo(nil, p.Corr))
		Alive(p.T.(*testing.T), p)
		return code
	}}},
	wire.OpBacklog: notForClients(wire.OpBacklog), wire.OpStored: notForClients(wire.OpStored), wire.OpClaimed: notForClients(wire.OpClaimed),
	wire.OpRemovals: notForClients(wire.OpRemovals),
	wire.OpWelcome:  notForClients(wire.OpWelcome), wire.OpAuth: notForClients(wire.OpAuth), wire.OpGoaway: notForClients(wire.OpGoaway),
	wire.OpError: notForClients(wire.OpError), wire.OpOK: notForClients(wire.OpOK), wire.OpTopology: notForClients(wire.OpTopology),
	wire.OpOpened: notForClients(wire.OpOpened), wire.OpAck: notForClients(wire.OpAck), wire.OpRecords: notForClients(wire.OpRecords),
	wire.OpRaft: notForClients(wire.OpRaft), wire.OpContinue: notForClients(wire.OpContinue),
	wire.OpHealth: notForClients(wire.OpHealth),
	wire.OpDups:   notForClients(wire.OpDups), wire.OpRates: notForClients(wire.OpRates), wire.OpDistance: notForClients(wire.OpDistance),
	wire.OpDeliver: notForClients(wire.OpDeliver), wire.OpSettled: notForClients(wire.OpSettled), wire.OpSettings: notForClients(wire.OpSettings),
}

func TestMatrixOfFrames(t *testing.T) {
	t.Parallel()
	m := NewMatrix(t)
	for _, r := range Roles {
		if _, code := m.Greet(r); (code == 0) != slices.Contains(Clients, r) || code != 0 && code != wire.CodeAuth {
			t.Errorf("HELLO of %s: %v", r, code)
		}
	}
	for i := range 256 {
		op := wire.Op(i)
		if !op.Known() {
			continue
		}
		if len(wireMatrix[op]) == 0 {
			t.Errorf("%s has no row: say in wireMatrix who may send it", op)
		}
		for _, c := range wireMatrix[op] {
			for _, r := range Clients {
				want := c.always
				if want == 0 && !slices.Contains(c.allowed, r) {
					want = wire.CodeDenied
				}
				p, _ := m.Greet(r)
				if code := c.do(m, p); code != want {
					t.Errorf("%s %s by %s: %v, want %v", op, c.what, r, code, want)
				}
				p.Conn.Close()
			}
		}
	}
}

// call is one way to use a method.
type call struct {
	what    string
	allowed []Role // the others are refused
	request func(m *Matrix) proto.Message
}

func static(r proto.Message) func(*Matrix) proto.Message {
	return func(*Matrix) proto.Message { return r }
}

// grpcMatrix has the methods of all services.
var grpcMatrix = map[string][]call{
	"tidewire.admin.v1.StreamService/CreateStream": {{"in its subjects", Creators, func(m *Matrix) proto.Message {
		m.Names++
		return &adminv1.CreateStreamRequest{Stream: &adminv1.Stream{Name: fmt.Sprint("g", m.Names), Subjects: []string{fmt.Sprint("made.g", m.Names)}}}
	}}, {"default subjects", Admins, func(m *Matrix) proto.Message {
		m.Names++
		return &adminv1.CreateStreamRequest{Stream: &adminv1.Stream{Name: fmt.Sprint("g", m.Names)}}
	}}},
	"tidewire.admin.v1.StreamService/GetStream": {{"", Involved, static(&adminv1.GetStreamRequest{Name: "orders"})},
		{"another", Admins, static(&adminv1.GetStreamRequest{Name: "secret"})},
		{"another by number", Admins, func(m *Matrix) proto.Message {
			return &adminv1.GetStreamRequest{Id: m.Node.Catalog.State().Stream("secret").ID}
		}}},
	"tidewire.admin.v1.StreamService/ListStreams": {{"", Clients, static(&adminv1.ListStreamsRequest{})}},
	"tidewire.admin.v1.StreamService/UpdateStream": {{"", Creators, func(m *Matrix) proto.Message {
		return &adminv1.UpdateStreamRequest{Stream: &adminv1.Stream{Name: m.Fresh().Name, Retention: &adminv1.Retention{MaxRecords: 5}}}
	}}, {"replicas and partitions", Creators, func(m *Matrix) proto.Message {
		return &adminv1.UpdateStreamRequest{Stream: &adminv1.Stream{Name: m.Fresh().Name, Replicas: 1, Partitions: 2}}
	}}, {"of another", Admins, static(&adminv1.UpdateStreamRequest{Stream: &adminv1.Stream{Name: "secret", Replicas: 1}})}, {"with subjects outside", Admins, func(m *Matrix) proto.Message {
		st := m.Fresh()
		return &adminv1.UpdateStreamRequest{Stream: &adminv1.Stream{Name: st.Name, Subjects: append([]string{st.Name}, st.Subjects...)}}
	}}},
	"tidewire.admin.v1.StreamService/DeleteStream": {{"", Creators, func(m *Matrix) proto.Message {
		return &adminv1.DeleteStreamRequest{Name: m.Fresh().Name}
	}}},
	"tidewire.admin.v1.StreamService/UndeleteStream": {{"", Creators, func(m *Matrix) proto.Message {
		return &adminv1.UndeleteStreamRequest{Name: m.Deleted("made.d").Name}
	}}, {"another by number", Admins, func(m *Matrix) proto.Message { return &adminv1.UndeleteStreamRequest{Id: m.Deleted("d").ID} }}},
	"tidewire.admin.v1.StreamService/PurgeStream": {{"", Creators, func(m *Matrix) proto.Message {
		return &adminv1.PurgeStreamRequest{Id: m.Deleted("made.d").ID}
	}}, {"another", Admins, func(m *Matrix) proto.Message { return &adminv1.PurgeStreamRequest{Name: m.Deleted("d").Name} }}},
	"tidewire.admin.v1.StreamService/EraseRecords": {{"", Admins, static(&adminv1.EraseRecordsRequest{Name: "orders", Subject: "orders.none"})},
		{"that are only counted", Admins, static(&adminv1.EraseRecordsRequest{Name: "orders", Subject: "orders.none", ValidateOnly: true})}},
	"tidewire.admin.v1.StreamService/RestoreRecords": {{"", Creators, func(m *Matrix) proto.Message {
		return &adminv1.RestoreRecordsRequest{Id: m.Fresh().ID}
	}}, {"another by number", Admins, func(m *Matrix) proto.Message {
		return &adminv1.RestoreRecordsRequest{Id: m.Node.Catalog.State().Stream("secret").ID}
	}}},
	"tidewire.admin.v1.BackupService/SavePartition": {{"", Involved, func(m *Matrix) proto.Message {
		return &adminv1.SavePartitionRequest{Id: m.Node.Catalog.State().Stream("orders").ID}
	}}, {"another", Admins, func(m *Matrix) proto.Message {
		return &adminv1.SavePartitionRequest{Id: m.Node.Catalog.State().Stream("secret").ID}
	}}},
	"tidewire.admin.v1.BackupService/RestoreConsumer": {{"", Creators, func(m *Matrix) proto.Message {
		return &adminv1.RestoreConsumerRequest{Id: m.Fresh().ID}
	}}, {"another", Admins, func(m *Matrix) proto.Message {
		return &adminv1.RestoreConsumerRequest{Id: m.Node.Catalog.State().Stream("secret").ID}
	}}},
	// It leaves out the streams that the caller may not read.
	"tidewire.admin.v1.SourceService/HoldSources": {{"", Clients, static(&adminv1.HoldSourcesRequest{HoldId: "a", End: true})}},
	"tidewire.admin.v1.SourceService/SaveSources": {{"", Subscribers, func(m *Matrix) proto.Message {
		return &adminv1.SaveSourcesRequest{Id: m.Node.Catalog.State().Stream("orders").ID}
	}}, {"another", Admins, func(m *Matrix) proto.Message {
		return &adminv1.SaveSourcesRequest{Id: m.Node.Catalog.State().Stream("secret").ID}
	}}},
	"tidewire.admin.v1.SourceService/RestoreSources": {{"", Creators, func(m *Matrix) proto.Message {
		return &adminv1.RestoreSourcesRequest{Id: m.Fresh().ID}
	}}, {"another", Admins, func(m *Matrix) proto.Message {
		return &adminv1.RestoreSourcesRequest{Id: m.Node.Catalog.State().Stream("secret").ID}
	}}},
	// These two answer for each partition; see TestMirrorCallsCheckEachStream.
	"tidewire.admin.v1.MirrorService/SaveConsumers":   {{"", Clients, static(&adminv1.SaveConsumersRequest{})}},
	"tidewire.admin.v1.MirrorService/MirrorConsumers": {{"", Clients, static(&adminv1.MirrorConsumersRequest{})}},
	"tidewire.admin.v1.MirrorService/ReportMirrors": {
		{"", Creators, static(&adminv1.ReportMirrorsRequest{Reports: []*adminv1.MirrorReport{{Name: "orders"}}})},
		{"another", Admins, static(&adminv1.ReportMirrorsRequest{Reports: []*adminv1.MirrorReport{{Name: "secret"}}})},
		{"no stream", Admins, static(&adminv1.ReportMirrorsRequest{Reports: []*adminv1.MirrorReport{{Name: "absent"}}})}},
	"tidewire.admin.v1.MirrorService/SettleStream": {{"", Creators, func(m *Matrix) proto.Message {
		return &adminv1.SettleStreamRequest{Id: m.Fresh().ID}
	}}, {"another by number", Admins, func(m *Matrix) proto.Message {
		return &adminv1.SettleStreamRequest{Id: m.Node.Catalog.State().Stream("secret").ID}
	}}},
	"tidewire.admin.v1.BackupService/AddCopy": {{"", Subscribers, func(m *Matrix) proto.Message {
		return &adminv1.AddCopyRequest{Id: m.Node.Catalog.State().Stream("orders").ID}
	}}},
	"tidewire.admin.v1.BackupService/ListCopies": {{"", Admins, static(&adminv1.ListCopiesRequest{Name: "orders"})}},
	"tidewire.admin.v1.BackupService/ForgetCopy": {{"", Admins, static(&adminv1.ForgetCopyRequest{Name: "orders"})}},
	"tidewire.admin.v1.StreamService/ListErasures": {{"", Involved, static(&adminv1.ListErasuresRequest{Name: "orders"})},
		{"another", Admins, static(&adminv1.ListErasuresRequest{Name: "secret"})}},
	"tidewire.admin.v1.ConsumerService/ListConsumers": {{"", Clients, static(&adminv1.ListConsumersRequest{})}},
	"tidewire.admin.v1.ConsumerService/GetConsumer":   consumerCalls(func(name string) proto.Message { return &adminv1.GetConsumerRequest{Consumer: name} }),
	"tidewire.admin.v1.ConsumerService/SeekConsumer": consumerCalls(func(name string) proto.Message {
		return &adminv1.SeekConsumerRequest{Consumer: name, To: &adminv1.SeekConsumerRequest_First{}}
	}),
	"tidewire.admin.v1.ConsumerService/RedriveConsumer": consumerCalls(func(name string) proto.Message {
		return &adminv1.RedriveConsumerRequest{Consumer: name, ValidateOnly: true}
	}),
	"tidewire.admin.v1.QueueService/ListFailedJobs": consumerCalls(func(name string) proto.Message {
		return &adminv1.ListFailedJobsRequest{Consumer: name}
	}),
	"tidewire.admin.v1.QueueService/DiscardFailedJobs": consumerCalls(func(name string) proto.Message {
		return &adminv1.DiscardFailedJobsRequest{Consumer: name, ValidateOnly: true}
	}),
	"tidewire.admin.v1.QueueService/RejectRecord": consumerCalls(func(name string) proto.Message {
		return &adminv1.RejectRecordRequest{Consumer: name, ValidateOnly: true}
	}),
	"tidewire.admin.v1.ConsumerAdminService/CreateConsumer": {
		{"", Subscribers, static(&adminv1.CreateConsumerRequest{Consumer: "declared", Kind: "queue",
			Settings: &adminv1.ConsumerSettings{Filters: []string{"orders.new"}}})},
		{"with a filter too many", Admins, static(&adminv1.CreateConsumerRequest{Consumer: "wide", Kind: "queue",
			Settings: &adminv1.ConsumerSettings{Filters: []string{"orders.new", "secret.new"}}})},
		{"with dead letters", Admins, static(&adminv1.CreateConsumerRequest{Consumer: "leaking", Kind: "queue",
			Settings: &adminv1.ConsumerSettings{Filters: []string{"orders.new"}, DeadLetter: "secret.dead"}})}},
	"tidewire.admin.v1.ConsumerAdminService/UpdateConsumer": append(consumerCalls(func(name string) proto.Message {
		return &adminv1.UpdateConsumerRequest{Consumer: name, Settings: &adminv1.ConsumerSettings{Expire: durationpb.New(time.Hour)}}
	}), call{"to a wider filter", Admins, func(m *Matrix) proto.Message {
		return &adminv1.UpdateConsumerRequest{Consumer: m.Consumer("orders"), Settings: &adminv1.ConsumerSettings{Filters: []string{"orders.>", "secret.>"}}}
	}}),
	"tidewire.admin.v1.ConsumerAdminService/CheckConsumerFilters": consumerCalls(func(name string) proto.Message {
		return &adminv1.CheckConsumerFiltersRequest{Consumer: name, Filters: []string{"orders.new"}}
	}),
	"tidewire.admin.v1.ConsumerAdminService/PauseConsumer": consumerCalls(func(name string) proto.Message {
		return &adminv1.PauseConsumerRequest{Consumer: name}
	}),
	"tidewire.admin.v1.ConsumerAdminService/ResumeConsumer": consumerCalls(func(name string) proto.Message {
		return &adminv1.ResumeConsumerRequest{Consumer: name}
	}),
	"tidewire.admin.v1.QueueService/CheckQueue": {{"", Subscribers, static(&adminv1.CheckQueueRequest{Filter: "orders.new"})},
		{"with dead letters", Admins, static(&adminv1.CheckQueueRequest{Filter: "orders.new", DeadLetter: "secret.dead"})}},
	"tidewire.admin.v1.ConsumerService/DeleteStreamConsumer": consumerCalls(func(name string) proto.Message {
		return &adminv1.DeleteStreamConsumerRequest{Consumer: name, Stream: "orders"}
	}),
	"tidewire.admin.v1.ConsumerService/DeleteConsumer": consumerCalls(func(name string) proto.Message { return &adminv1.DeleteConsumerRequest{Consumer: name} }),
	"tidewire.admin.v1.NodeService/GetNode":            {{"", Clients, static(&adminv1.GetNodeRequest{})}},
	"tidewire.admin.v1.NodeService/GetForecast":        {{"", Clients, static(&adminv1.GetForecastRequest{})}},

	"tidewire.admin.v1.ForecastService/GetClusterForecast": {{"", Clients, static(&adminv1.GetClusterForecastRequest{})}},

	"tidewire.admin.v1.ClusterService/GetCluster":  {{"", Clients, static(&adminv1.GetClusterRequest{})}},
	"tidewire.admin.v1.ClusterService/GetActivity": {{"", Clients, static(&adminv1.GetActivityRequest{})}},
	"tidewire.admin.v1.FindingService/Examine":     {{"", Clients, static(&adminv1.ExamineRequest{WithState: true})}},
	"tidewire.admin.v1.FindingService/CanStop":     {{"", Clients, static(&adminv1.CanStopRequest{Node: 1})}},
	"tidewire.admin.v1.ClusterService/TransferLeadership": {{"of a stream", Admins, static(&adminv1.TransferLeadershipRequest{Stream: "orders"})},
		{"of a node", Admins, static(&adminv1.TransferLeadershipRequest{From: 1})}},
	"tidewire.admin.v1.ClusterService/DrainNode":          {{"", Admins, static(&adminv1.DrainNodeRequest{Node: 1, ValidateOnly: true})}},
	"tidewire.admin.v1.ClusterService/UndrainNode":        {{"", Admins, static(&adminv1.UndrainNodeRequest{Node: 1})}},
	"tidewire.admin.v1.ClusterService/RemoveNode":         {{"", Admins, static(&adminv1.RemoveNodeRequest{Node: 1})}},
	"tidewire.admin.v1.ClusterService/KeepNode":           {{"", Admins, static(&adminv1.KeepNodeRequest{Node: 1})}},
	"tidewire.admin.v1.EventService/ListEvents":           {{"", Clients, static(&adminv1.ListEventsRequest{})}},
	"tidewire.admin.v1.UpgradeService/UpgradeCluster":     {{"", Admins, static(&adminv1.UpgradeClusterRequest{})}},
	"tidewire.admin.v1.AutopilotService/SetAutopilot":     {{"", Admins, static(&adminv1.SetAutopilotRequest{Mode: "advise"})}},
	"tidewire.admin.v1.ClusterService/Rebalance":          {{"", Admins, static(&adminv1.RebalanceRequest{})}},
	"tidewire.admin.v1.PartitionService/RecoverPartition": {{"", Admins, static(&adminv1.RecoverPartitionRequest{Stream: "orders"})}},
	"tidewire.admin.v1.PartitionService/DismissLosses":    {{"", Admins, static(&adminv1.DismissLossesRequest{Stream: "orders"})}},
	"tidewire.admin.v1.PartitionService/ListLosses":       {{"", Clients, static(&adminv1.ListLossesRequest{Stream: "orders"})}},

	"tidewire.admin.v1.AutopilotService/GetAutopilot": {{"", Clients, static(&adminv1.GetAutopilotRequest{})}},
	"tidewire.admin.v1.ClusterService/ListMoves":      {{"", Clients, static(&adminv1.ListMovesRequest{Stream: "secret"})}},
	"tidewire.admin.v1.ConfigService/GetConfig":       {{"", Admins, static(&adminv1.GetConfigRequest{})}},
	"tidewire.admin.v1.ConfigService/ReloadConfig":    {{"", Admins, static(&adminv1.ReloadConfigRequest{})}},
	"tidewire.admin.v1.AccessService/ListRules":       {{"", Admins, static(&adminv1.ListRulesRequest{})}},
	"tidewire.admin.v1.AccessService/AddRule": {{"", Admins, static(&adminv1.AddRuleRequest{Rule: &adminv1.Rule{
		Effect: "allow", Who: "nobody-else", Rights: []string{"read"}, Subject: "nothing"}})}},
	"tidewire.admin.v1.AccessService/RemoveRule":        {{"", Admins, static(&adminv1.RemoveRuleRequest{})}},
	"tidewire.admin.v1.AccessService/Explain":           {{"", Admins, static(&adminv1.ExplainRequest{Who: "admin", Right: "read", Subject: "x"})}},
	"tidewire.admin.v1.AccessService/WhoAmI":            {{"", Clients, static(&adminv1.WhoAmIRequest{})}},
	"tidewire.admin.v1.AccessService/CreateToken":       {{"", Admins, static(&adminv1.CreateTokenRequest{Who: "nobody-else"})}},
	"tidewire.admin.v1.AccessService/ListTokens":        {{"", Admins, static(&adminv1.ListTokensRequest{})}},
	"tidewire.admin.v1.AccessService/RevokeToken":       {{"", Admins, static(&adminv1.RevokeTokenRequest{})}},
	"tidewire.admin.v1.AccessService/RevokeCertificate": {{"", Admins, static(&adminv1.RevokeCertificateRequest{})}},
	"tidewire.admin.v1.AccessService/ListRevocations":   {{"", Admins, static(&adminv1.ListRevocationsRequest{})}},
	"tidewire.admin.v1.QuotaService/ListQuotas":         {{"", Clients, static(&adminv1.ListQuotasRequest{})}},
	"tidewire.admin.v1.QuotaService/SetQuota":           {{"", Admins, static(&adminv1.SetQuotaRequest{})}},
	"tidewire.admin.v1.QuotaService/RemoveQuota":        {{"", Admins, static(&adminv1.RemoveQuotaRequest{})}},
	"tidewire.admin.v1.ClientService/ListClients":       {{"", Admins, static(&adminv1.ListClientsRequest{})}},
	"tidewire.admin.v1.ClientService/GetClient":         {{"", Admins, static(&adminv1.GetClientRequest{ClientId: "1-aaaaaaaaaa"})}},
	"tidewire.admin.v1.ClientService/DisconnectClients": {{"", Admins, static(&adminv1.DisconnectClientsRequest{User: "nobody-else"})}},
	"tidewire.log.v1.LogService/Produce": {{"", Publishers, static(&logv1.ProduceRequest{Message: &logv1.Message{Subject: "orders.new"}})},
		{"to another stream", Admins, static(&logv1.ProduceRequest{Message: &logv1.Message{Subject: "secret.new"}})}},
	"tidewire.log.v1.LogService/ProduceStream": {{"", Publishers, static(&logv1.ProduceStreamRequest{Messages: []*logv1.Message{{Subject: "orders.new"}}})},
		{"to another stream", Admins, static(&logv1.ProduceStreamRequest{Messages: []*logv1.Message{{Subject: "secret.new"}}})}},
	"tidewire.log.v1.LogService/Consume": {{"", Subscribers, static(&logv1.ConsumeRequest{Stream: "orders"})},
		{"another stream", Admins, static(&logv1.ConsumeRequest{Stream: "secret"})}},
	"tidewire.log.v1.LogService/ConsumeStream": {{"", Subscribers, static(&logv1.ConsumeStreamRequest{Filter: "orders.new", Start: FromFirst()})},
		{"too wide", Admins, static(&logv1.ConsumeStreamRequest{Filter: ">", Start: FromFirst()})},
		{"as a consumer", Subscribers, static(&logv1.ConsumeStreamRequest{Filter: "orders.new", Consumer: "billing"})}},
	"tidewire.log.v1.LogService/GetValue": keyCalls(Subscribers, func(store string) proto.Message {
		return &logv1.GetValueRequest{Stream: store, Key: []byte("k")}
	}),
	"tidewire.log.v1.LogService/GetHistory": keyCalls(Subscribers, func(store string) proto.Message {
		return &logv1.GetHistoryRequest{Stream: store, Key: []byte("k")}
	}),
	// A change needs the rights to read and to publish, and no other role has both.
	"tidewire.log.v1.LogService/PutValue": keyCalls(Admins, func(store string) proto.Message {
		return &logv1.PutValueRequest{Stream: store, Key: []byte("k")}
	}),
	"tidewire.log.v1.LogService/DeleteValue": keyCalls(Admins, func(store string) proto.Message {
		return &logv1.DeleteValueRequest{Stream: store, Key: []byte("k")}
	}),
	"tidewire.log.v1.LogService/GetImport": importCalls(func(source *logv1.Import) proto.Message {
		return &logv1.GetImportRequest{Source: source}
	}),
	"tidewire.log.v1.LogService/FinishImport": importCalls(func(source *logv1.Import) proto.Message {
		return &logv1.FinishImportRequest{Source: source, StreamId: 1, Finished: 1, Digest: []byte("d")}
	}),
	"tidewire.log.v1.LogService/WatchNode": {{"", Clients, static(&logv1.WatchNodeRequest{})}},
	"grpc.health.v1.Health/Check":          {{"", Clients, static(&healthpb.HealthCheckRequest{})}},
	"grpc.health.v1.Health/List":           {{"", Clients, static(&healthpb.HealthListRequest{})}},
	"grpc.health.v1.Health/Watch":          {{"", Clients, static(&healthpb.HealthCheckRequest{})}},
	"grpc.reflection.v1.ServerReflection/ServerReflectionInfo": {{"", Clients, static(&reflectpb.ServerReflectionRequest{
		MessageRequest: &reflectpb.ServerReflectionRequest_ListServices{}})}},
	"grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo": {{"", Clients, static(&reflectpb.ServerReflectionRequest{
		MessageRequest: &reflectpb.ServerReflectionRequest_ListServices{}})}},
}

// consumerCalls are the rows of a method that concerns one consumer.
func consumerCalls(request func(name string) proto.Message) []call {
	return []call{
		{"", Subscribers, func(m *Matrix) proto.Message { return request(m.Consumer("orders")) }},
		{"of another stream", Admins, func(m *Matrix) proto.Message { return request(m.Consumer("secret")) }},
		{"that does not exist", Clients, func(*Matrix) proto.Message { return request("none") }},
	}
}

// importCalls are the rows of a method that concerns an import.
func importCalls(request func(*logv1.Import) proto.Message) []call {
	return []call{
		{"", Publishers, static(request(&logv1.Import{Name: "nightly", Subject: "orders.new"}))},
		{"in another stream", Admins, static(request(&logv1.Import{Name: "nightly", Subject: "secret.new"}))},
	}
}

// keyCalls are the rows of a method that concerns one key of a key-value store.
func keyCalls(allowed []Role, request func(store string) proto.Message) []call {
	in := func(store string) func(*Matrix) proto.Message {
		return func(m *Matrix) proto.Message {
			if m.Node.Catalog.State().Stream(store) == nil {
				if _, err := Operator(m.Node).CreateStream(m.T.Context(), catalog.StreamSpec{Name: store, KeepLatest: 1}, false); err != nil {
					m.T.Fatal(err)
				}
			}
			return request(store)
		}
	}
	return []call{{"", allowed, in("made.store")}, {"in another store", Admins, in("vault")}}
}

func TestMatrixOfCalls(t *testing.T) {
	t.Parallel()
	m := NewMatrix(t)
	conns := make(map[Role]*grpc.ClientConn)
	for _, r := range Roles {
		conns[r] = m.Grpc(r)
	}
	methods := m.Services()
	if len(methods) < 15 {
		t.Fatalf("only %d methods", len(methods))
	}
	for _, method := range methods {
		name := fmt.Sprintf("%s/%s", method.Parent().FullName(), method.Name())
		if len(grpcMatrix[name]) == 0 {
			t.Errorf("%s has no row: say in grpcMatrix who may call it", name)
		}
		for _, c := range grpcMatrix[name] {
			for _, r := range Roles {
				want := codes.PermissionDenied
				if r == Stranger || r == OtherNode {
					want = codes.Unauthenticated
				}
				err := m.Invoke(conns[r], name, method, c.request(m))
				code := status.Code(err)
				refused := code == codes.PermissionDenied || code == codes.Unauthenticated
				if slices.Contains(c.allowed, r) == refused || refused && code != want {
					t.Errorf("%s %s by %s: %v", name, c.what, r, err)
				}
				if strings.HasSuffix(c.what, "by number") && refused && strings.Contains(fmt.Sprint(status.Convert(err).Proto()), "secret") {
					t.Errorf("%s by %s tells the name of a stream that the client may not know: %v", name, r, err)
				}
			}
		}
	}
}

// pages has who may see each page.
var pages = map[string][]Role{
	"/": Clients, "/metrics": Clients, "/jsz": Clients, "/version": Clients, "/livez": Everybody, "/readyz": Everybody, "/debug/pprof/": Admins,
	"/varz": Clients, "/connz": Clients, "/subsz": Clients, "/routez": Clients, "/healthz": Clients,
	"/debug/pprof/cmdline": Admins, "/debug/pprof/heap": Admins, "/nothing": Clients, "/sign-in": Everybody,
	"/console": Everybody, "/console/console.js": Everybody, // TestMatrixOfConsole has the calls
	"/v1": Everybody, "/v1/openapi.json": Everybody, // packages doors and httpapi have the other routes
}

func TestMatrixOfPages(t *testing.T) {
	t.Parallel()
	m := NewMatrix(t)
	get := func(r Role, page string) (int, string) {
		t.Helper()
		request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "https://"+m.Node.Addr().String()+page, http.NoBody)
		if err != nil {
			t.Fatal(err)
		}
		if r == Reader {
			request.Header.Set("Authorization", "Bearer "+m.Token.String())
		}
		transport := &http.Transport{TLSClientConfig: m.Certs[r].ClientConfig("127.0.0.1", "http/1.1")}
		defer transport.CloseIdleConnections()
		answer, err := transport.RoundTrip(request)
		if err != nil {
			t.Fatal(err)
		}
		defer answer.Body.Close()
		var body bytes.Buffer
		if _, err := body.ReadFrom(answer.Body); err != nil {
			t.Fatal(err)
		}
		return answer.StatusCode, body.String()
	}
	_, index := get(Administrator, "/")
	for line := range strings.Lines(index) {
		if page, _, _ := strings.Cut(line, " "); strings.HasPrefix(page, "/") && pages[page] == nil {
			t.Errorf("%s has no row: say in pages who may see it", page)
		}
	}
	for page, allowed := range pages {
		for _, r := range Roles {
			want := http.StatusForbidden
			if r == Stranger || r == OtherNode {
				want = http.StatusUnauthorized
			}
			code, body := get(r, page)
			refused := code == http.StatusForbidden || code == http.StatusUnauthorized
			if slices.Contains(allowed, r) == refused || refused && code != want {
				t.Errorf("%s by %s: %d %s", page, r, code, body)
			}
		}
	}
}
