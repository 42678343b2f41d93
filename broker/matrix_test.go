package broker

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	reflectpb "google.golang.org/grpc/reflection/grpc_reflection_v1"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/tidewire/tidewire/auth"
	"github.com/tidewire/tidewire/cluster"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/creds"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// The matrix has every way to ask a node for something, and who may do it. A test fails if a way has no row: a new frame, method or page needs
// a decision here.

// role is a client of the matrix.
type role string

const (
	administrator role = "admin"    // everything
	publisher     role = "shop"     // publish to orders.> and made.>
	reader        role = "report"   // read orders.> and made.>, with a token
	creator       role = "builder"  // create in orders.> and made.>
	nobodyKnown   role = "guest"    // has a certificate, and no rights
	stranger      role = "stranger" // has neither certificate nor token
	otherNode     role = "n2"       // has the certificate of a node
)

var roles = []role{administrator, publisher, reader, creator, nobodyKnown, stranger, otherNode}

// Sets of roles that have a right.
var (
	admins      = []role{administrator}
	publishers  = []role{administrator, publisher}
	subscribers = []role{administrator, reader}
	creators    = []role{administrator, creator}
	involved    = []role{administrator, publisher, reader, creator}
	clients     = []role{administrator, publisher, reader, creator, nobodyKnown}
	everybody   = roles
)

// matrix is a secure node with a client for each role.
type matrix struct {
	t     *testing.T
	node  *Node
	certs map[role]*creds.Dir
	token creds.Token // of the reader
	names int         // of streams that were made for one cell
}

func allow(who role, right auth.Right, subject string) auth.Rule {
	return auth.Rule{Effect: auth.Allow, Who: string(who), Rights: []auth.Right{right}, Subject: subject}
}

func newMatrix(t *testing.T) *matrix {
	ca := newCA(t)
	return newMatrixOf(t, ca, startSecure(t, ca, func(c *Config) { c.Pprof = true }))
}

// newMatrixOf gives a node the streams and rules of the matrix.
func newMatrixOf(t *testing.T, ca *testCA, n *Node) *matrix {
	m := &matrix{t: t, node: n, certs: make(map[role]*creds.Dir)}
	for _, r := range roles {
		as, dir := creds.Client, t.TempDir()
		switch r {
		case stranger, reader:
			ca.write(dir, creds.CAFile, "CERTIFICATE", ca.cert.Raw)
		case otherNode:
			as, dir = creds.Node, ca.node(string(r))
		default:
			dir = ca.client(string(r))
		}
		var err error
		if m.certs[r], err = creds.Open(dir, as); err != nil {
			t.Fatal(err)
		}
	}
	for _, subject := range []string{"orders.>", "made.>"} { // so three roles may know of a stream that only one of them may change
		addRules(t, m.node, allow(publisher, auth.RightPublish, subject), allow(reader, auth.RightRead, subject), allow(creator, auth.RightCreate, subject))
	}
	m.token = addToken(t, m.node, string(reader))
	m.create("orders", "orders.>")
	m.create("secret", "secret.>")
	return m
}

func addRules(t testing.TB, n *Node, rules ...auth.Rule) []auth.Rule {
	t.Helper()
	added, err := n.catalog.AddRules(t.Context(), rules)
	if err != nil {
		t.Fatal(err)
	}
	return added
}

func addToken(t testing.TB, n *Node, name string) creds.Token {
	t.Helper()
	token := creds.NewToken(creds.Fingerprint{})
	hash := token.Hash()
	if _, err := n.catalog.AddToken(t.Context(), cluster.Token{ID: token.ID, Name: name, Hash: hash[:]}, patience); err != nil {
		t.Fatal(err)
	}
	return token
}

// create makes a stream without a client.
func (m *matrix) create(name, subject string) *cluster.Stream {
	m.t.Helper()
	st, err := m.node.createStream(m.t.Context(), cluster.StreamSpec{Name: name, Subjects: []string{subject}})
	if err != nil {
		m.t.Fatal(err)
	}
	return st
}

// fresh makes a stream for one cell, which may delete it. It captures a subject in which the creator may create.
func (m *matrix) fresh() *cluster.Stream {
	m.names++
	return m.create(fmt.Sprint("fresh", m.names), fmt.Sprint("made.fresh", m.names))
}

// dial connects with what the role has.
func (m *matrix) dial(r role, protocol string) net.Conn {
	m.t.Helper()
	p := dial(m.t, m.node)
	c := tls.Client(p.conn, m.certs[r].ClientConfig("127.0.0.1", protocol))
	if err := c.Handshake(); err != nil {
		m.t.Fatal(r, err)
	}
	return c
}

// greet sends HELLO, and returns the code of the refusal, or 0.
func (m *matrix) greet(r role) (*peer, wire.Code) {
	m.t.Helper()
	p := &peer{t: m.t, conn: m.dial(r, creds.ProtocolClient)}
	h := hello()
	h.Features = wire.FeatureConsumers | wire.FeatureFilteredFetch
	if r == reader {
		h.Mechanism, h.Credentials = wire.MechanismToken, []byte(m.token.Credentials())
	}
	p.send(h.AppendTo([]byte(wire.Magic), 0))
	return p, p.outcome()
}

// outcome reads one frame, and returns the code of its error, or 0.
func (p *peer) outcome() wire.Code {
	p.t.Helper()
	f, err := p.read()
	if err != nil {
		p.t.Fatal(err)
	}
	if f.Op != wire.OpError {
		return 0
	}
	var e wire.Error
	if err := e.Decode(f.Body); err != nil {
		p.t.Fatal(err)
	}
	return e.Code
}

// ask sends one frame on a new Corr, and returns the outcome.
func (p *peer) ask(body interface{ AppendTo([]byte, uint32) []byte }) wire.Code {
	p.t.Helper()
	p.send(body.AppendTo(nil, p.next()))
	return p.outcome()
}

// cell is one way to use a frame.
type cell struct {
	what    string
	allowed []role    // the others get DENIED
	always  wire.Code // if not 0, all clients get this error, as the frame is not for clients
	do      func(m *matrix, p *peer) wire.Code
}

// notForClients is a frame that only nodes send.
func notForClients(op wire.Op) []cell {
	return []cell{{what: "sent by a client", always: wire.CodeState, do: func(_ *matrix, p *peer) wire.Code {
		p.send(wire.Frame{Op: op, Corr: 1}.AppendTo(nil))
		return p.outcome()
	}}}
}

func (m *matrix) open(p *peer, name string) wire.Code {
	st := m.node.catalog.State().Stream(name)
	return p.ask(&wire.Open{Stream: st.ID, MapVersion: st.MapVersion})
}

func (m *matrix) subscribe(p *peer) wire.Code {
	return p.ask(&wire.Subscribe{Filter: "orders.>", Credit: 1 << 20})
}

// consume joins a consumer of its own in the stream orders. It has no credit, so no records follow.
func (m *matrix) consume(p *peer, filter, dead string) wire.Code {
	m.names++
	q := wire.Consume{Stream: m.node.catalog.State().Stream("orders").ID, Consumer: fmt.Sprint("c", m.names), Member: "m",
		Config: wire.ConsumerConfig{Kind: wire.KindPositions, Filters: []string{filter}}}
	if dead != "" {
		q.Config.Kind, q.Config.DeadLetter, q.MaxInFlight = wire.KindQueue, dead, 1
	}
	return p.ask(&q)
}

var wireMatrix = map[wire.Op][]cell{
	wire.OpHello: {{what: "twice", always: wire.CodeState, do: func(_ *matrix, p *peer) wire.Code { return p.ask(hello()) }}},
	wire.OpPing: {{what: "", allowed: clients, do: func(_ *matrix, p *peer) wire.Code {
		p.send(wire.Ping{}.AppendTo(nil, wire.OpPing, 0))
		return p.outcome()
	}}},
	wire.OpPong: {{what: "", allowed: clients, do: func(_ *matrix, p *peer) wire.Code {
		p.send(wire.Ping{}.AppendTo(wire.Ping{}.AppendTo(nil, wire.OpPong, 0), wire.OpPing, 0)) // PONG has no answer
		return p.outcome()
	}}},
	wire.OpMetadata: {
		{what: "all", allowed: clients, do: func(_ *matrix, p *peer) wire.Code { return p.ask(&wire.Metadata{Select: wire.SelectAll}) }},
		{what: "stream", allowed: involved, do: func(_ *matrix, p *peer) wire.Code {
			return p.ask(&wire.Metadata{Select: wire.SelectStream, Name: "orders"})
		}},
		{what: "another stream", allowed: admins, do: func(_ *matrix, p *peer) wire.Code {
			return p.ask(&wire.Metadata{Select: wire.SelectStream, Name: "secret"})
		}},
		{what: "filter", allowed: subscribers, do: func(_ *matrix, p *peer) wire.Code {
			return p.ask(&wire.Metadata{Select: wire.SelectFilter, Name: "orders.>"})
		}},
		{what: "too wide a filter", allowed: admins, do: func(_ *matrix, p *peer) wire.Code {
			return p.ask(&wire.Metadata{Select: wire.SelectFilter, Name: "*.>"})
		}},
		{what: "subject", allowed: publishers, do: func(_ *matrix, p *peer) wire.Code {
			return p.ask(&wire.Metadata{Select: wire.SelectSubject, Name: "orders.new"})
		}},
		{what: "subject without stream", allowed: admins, do: func(m *matrix, p *peer) wire.Code {
			m.names++
			return p.ask(&wire.Metadata{Select: wire.SelectSubject, Name: fmt.Sprint("auto", m.names), Create: true})
		}},
	},
	wire.OpCreate: {
		{what: "in its subjects", allowed: creators, do: func(m *matrix, p *peer) wire.Code {
			m.names++
			return p.ask(&wire.CreateStream{Name: fmt.Sprint("s", m.names), Subjects: []string{fmt.Sprint("made.s", m.names)}})
		}},
		{what: "partly outside", allowed: admins, do: func(m *matrix, p *peer) wire.Code {
			m.names++
			return p.ask(&wire.CreateStream{Name: fmt.Sprint("s", m.names), Subjects: []string{fmt.Sprint("made.s", m.names), fmt.Sprint("out", m.names)}})
		}},
	},
	wire.OpDelete: {
		{what: "stream", allowed: creators, do: func(m *matrix, p *peer) wire.Code { return p.ask(&wire.DeleteStream{Name: m.fresh().Name}) }},
		{what: "no stream", allowed: nil, do: func(_ *matrix, p *peer) wire.Code {
			if code := p.ask(&wire.DeleteStream{Name: "absent"}); code != wire.CodeUnknownStream { // only the administrator learns that
				return code
			}
			return wire.CodeDenied
		}},
	},
	wire.OpOpen: {
		{what: "stream", allowed: involved, do: func(m *matrix, p *peer) wire.Code { return m.open(p, "orders") }},
		{what: "another stream", allowed: admins, do: func(m *matrix, p *peer) wire.Code { return m.open(p, "secret") }},
	},
	wire.OpPublish: {
		{what: "", allowed: publishers, do: func(m *matrix, p *peer) wire.Code {
			if code := m.open(p, "orders"); code != 0 {
				return code
			}
			p.send(wire.AppendPublish(nil, p.corr, batch(m.t, 0, message{"orders.new", "", "v"})))
			return p.outcome()
		}},
	},
	wire.OpClose: {{what: "", allowed: involved, do: func(m *matrix, p *peer) wire.Code {
		if code := m.open(p, "orders"); code != 0 {
			return code
		}
		p.send(wire.AppendEmpty(nil, wire.OpClose, p.corr))
		return p.outcome()
	}}},
	wire.OpFetch: {
		{what: "", allowed: subscribers, do: func(m *matrix, p *peer) wire.Code {
			return p.ask(&wire.Fetch{Stream: m.node.catalog.State().Stream("orders").ID, Start: wire.Start{From: wire.FromFirst}, MaxBytes: 1 << 20})
		}},
		{what: "another stream", allowed: admins, do: func(m *matrix, p *peer) wire.Code {
			return p.ask(&wire.Fetch{Stream: m.node.catalog.State().Stream("secret").ID, Start: wire.Start{From: wire.FromFirst}, MaxBytes: 1 << 20})
		}},
		{what: "filter too wide", allowed: admins, do: func(m *matrix, p *peer) wire.Code {
			return p.ask(&wire.Fetch{Stream: m.node.catalog.State().Stream("orders").ID, Start: wire.Start{From: wire.FromFirst}, MaxBytes: 1 << 20, Filter: ">"})
		}},
	},
	wire.OpSub: {
		{what: "", allowed: subscribers, do: (*matrix).subscribe},
		{what: "too wide", allowed: admins, do: func(_ *matrix, p *peer) wire.Code { return p.ask(&wire.Subscribe{Filter: ">", Credit: 1}) }},
		{what: "wildcard", allowed: admins, do: func(_ *matrix, p *peer) wire.Code { return p.ask(&wire.Subscribe{Filter: "*.new", Credit: 1}) }},
	},
	wire.OpCredit: {{what: "", allowed: subscribers, do: func(m *matrix, p *peer) wire.Code {
		if code := m.subscribe(p); code != 0 {
			return code
		}
		p.send(wire.Credit{Bytes: 1}.AppendTo(nil, p.corr))
		return 0
	}}},
	wire.OpUnsub: {{what: "", allowed: subscribers, do: func(m *matrix, p *peer) wire.Code {
		if code := m.subscribe(p); code != 0 {
			return code
		}
		p.send(wire.AppendEmpty(nil, wire.OpUnsub, p.corr))
		for {
			if f, err := p.read(); err != nil || f.Op == wire.OpOK {
				return 0
			}
		}
	}}},
	wire.OpConsume: {
		{what: "", allowed: subscribers, do: func(m *matrix, p *peer) wire.Code { return m.consume(p, "orders.>", "") }},
		{what: "too wide", allowed: admins, do: func(m *matrix, p *peer) wire.Code { return m.consume(p, ">", "") }},
		{what: "with dead letters", allowed: admins, do: func(m *matrix, p *peer) wire.Code { return m.consume(p, "orders.>", "secret.dead") }},
	},
	wire.OpConsumed: {{what: "", allowed: subscribers, do: func(m *matrix, p *peer) wire.Code {
		if code := m.consume(p, "orders.>", ""); code != 0 {
			return code
		}
		p.recv(wire.OpOwner)
		p.send((&wire.Consumed{Stream: m.node.catalog.State().Stream("orders").ID, Count: 1 << 40, Outcome: wire.OutcomeDone}).AppendTo(nil, p.corr))
		if code := p.outcome(); code != wire.CodeNotHeld {
			return code
		}
		return 0
	}}},
	wire.OpOwner: {{what: "", allowed: subscribers, do: func(m *matrix, p *peer) wire.Code {
		if code := m.consume(p, "orders.>", ""); code != 0 {
			return code
		}
		p.recv(wire.OpOwner)
		p.send(wire.Ownership{Change: wire.OwnershipReturned}.AppendTo(nil, p.corr))
		return p.outcome()
	}}},
	wire.OpWelcome: notForClients(wire.OpWelcome), wire.OpAuth: notForClients(wire.OpAuth), wire.OpGoaway: notForClients(wire.OpGoaway),
	wire.OpError: notForClients(wire.OpError), wire.OpOK: notForClients(wire.OpOK), wire.OpTopology: notForClients(wire.OpTopology),
	wire.OpOpened: notForClients(wire.OpOpened), wire.OpAck: notForClients(wire.OpAck), wire.OpRecords: notForClients(wire.OpRecords),
	wire.OpRaft:    notForClients(wire.OpRaft),
	wire.OpDups:    notForClients(wire.OpDups),
	wire.OpDeliver: notForClients(wire.OpDeliver), wire.OpSettled: notForClients(wire.OpSettled),
}

func TestMatrixOfFrames(t *testing.T) {
	t.Parallel()
	m := newMatrix(t)
	for _, r := range roles {
		if _, code := m.greet(r); (code == 0) != slices.Contains(clients, r) || code != 0 && code != wire.CodeAuth {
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
			for _, r := range clients {
				want := c.always
				if want == 0 && !slices.Contains(c.allowed, r) {
					want = wire.CodeDenied
				}
				p, _ := m.greet(r)
				if code := c.do(m, p); code != want {
					t.Errorf("%s %s by %s: %v, want %v", op, c.what, r, code, want)
				}
				p.conn.Close()
			}
		}
	}
}

// call is one way to use a method.
type call struct {
	what    string
	allowed []role // the others are refused
	request func(m *matrix) proto.Message
}

func static(r proto.Message) func(*matrix) proto.Message {
	return func(*matrix) proto.Message { return r }
}

// grpcMatrix has the methods of all services.
var grpcMatrix = map[string][]call{
	"tidewire.admin.v1.StreamService/CreateStream": {{"in its subjects", creators, func(m *matrix) proto.Message {
		m.names++
		return &adminv1.CreateStreamRequest{Stream: &adminv1.Stream{Name: fmt.Sprint("g", m.names), Subjects: []string{fmt.Sprint("made.g", m.names)}}}
	}}, {"default subjects", admins, func(m *matrix) proto.Message {
		m.names++
		return &adminv1.CreateStreamRequest{Stream: &adminv1.Stream{Name: fmt.Sprint("g", m.names)}}
	}}},
	"tidewire.admin.v1.StreamService/GetStream": {{"", involved, static(&adminv1.GetStreamRequest{Name: "orders"})},
		{"another", admins, static(&adminv1.GetStreamRequest{Name: "secret"})},
		{"another by number", admins, func(m *matrix) proto.Message {
			return &adminv1.GetStreamRequest{Id: m.node.catalog.State().Stream("secret").ID}
		}}},
	"tidewire.admin.v1.StreamService/ListStreams": {{"", clients, static(&adminv1.ListStreamsRequest{})}},
	"tidewire.admin.v1.StreamService/UpdateStream": {{"", creators, func(m *matrix) proto.Message {
		return &adminv1.UpdateStreamRequest{Stream: &adminv1.Stream{Name: m.fresh().Name, Retention: &adminv1.Retention{MaxRecords: 5}}}
	}}, {"replicas and partitions", creators, func(m *matrix) proto.Message {
		return &adminv1.UpdateStreamRequest{Stream: &adminv1.Stream{Name: m.fresh().Name, Replicas: 1, Partitions: 2}}
	}}, {"of another", admins, static(&adminv1.UpdateStreamRequest{Stream: &adminv1.Stream{Name: "secret", Replicas: 1}})}, {"with subjects outside", admins, func(m *matrix) proto.Message {
		st := m.fresh()
		return &adminv1.UpdateStreamRequest{Stream: &adminv1.Stream{Name: st.Name, Subjects: append([]string{st.Name}, st.Subjects...)}}
	}}},
	"tidewire.admin.v1.StreamService/DeleteStream": {{"", creators, func(m *matrix) proto.Message {
		return &adminv1.DeleteStreamRequest{Name: m.fresh().Name}
	}}},
	"tidewire.admin.v1.StreamService/UndeleteStream": {{"", creators, func(m *matrix) proto.Message {
		return &adminv1.UndeleteStreamRequest{Name: m.deleted("made.d").Name}
	}}, {"another by number", admins, func(m *matrix) proto.Message { return &adminv1.UndeleteStreamRequest{Id: m.deleted("d").ID} }}},
	"tidewire.admin.v1.StreamService/PurgeStream": {{"", creators, func(m *matrix) proto.Message {
		return &adminv1.PurgeStreamRequest{Id: m.deleted("made.d").ID}
	}}, {"another", admins, func(m *matrix) proto.Message { return &adminv1.PurgeStreamRequest{Name: m.deleted("d").Name} }}},
	"tidewire.admin.v1.StreamService/EraseRecords": {{"", admins, static(&adminv1.EraseRecordsRequest{Name: "orders", Subject: "orders.none"})},
		{"that are only counted", admins, static(&adminv1.EraseRecordsRequest{Name: "orders", Subject: "orders.none", ValidateOnly: true})}},
	"tidewire.admin.v1.StreamService/RestoreRecords": {{"", creators, func(m *matrix) proto.Message {
		return &adminv1.RestoreRecordsRequest{Id: m.fresh().ID}
	}}, {"another by number", admins, func(m *matrix) proto.Message {
		return &adminv1.RestoreRecordsRequest{Id: m.node.catalog.State().Stream("secret").ID}
	}}},
	"tidewire.admin.v1.StreamService/ListErasures": {{"", involved, static(&adminv1.ListErasuresRequest{Name: "orders"})},
		{"another", admins, static(&adminv1.ListErasuresRequest{Name: "secret"})}},
	"tidewire.admin.v1.ConsumerService/ListConsumers": {{"", clients, static(&adminv1.ListConsumersRequest{})}},
	"tidewire.admin.v1.ConsumerService/GetConsumer":   consumerCalls(func(name string) proto.Message { return &adminv1.GetConsumerRequest{Consumer: name} }),
	"tidewire.admin.v1.ConsumerService/SeekConsumer": consumerCalls(func(name string) proto.Message {
		return &adminv1.SeekConsumerRequest{Consumer: name, To: &adminv1.SeekConsumerRequest_First{}}
	}),
	"tidewire.admin.v1.ConsumerService/RedriveConsumer": consumerCalls(func(name string) proto.Message {
		return &adminv1.RedriveConsumerRequest{Consumer: name, ValidateOnly: true}
	}),
	"tidewire.admin.v1.QueueService/RejectRecord": consumerCalls(func(name string) proto.Message {
		return &adminv1.RejectRecordRequest{Consumer: name, ValidateOnly: true}
	}),
	"tidewire.admin.v1.ConsumerService/DeleteConsumer": consumerCalls(func(name string) proto.Message { return &adminv1.DeleteConsumerRequest{Consumer: name} }),
	"tidewire.admin.v1.NodeService/GetNode":            {{"", clients, static(&adminv1.GetNodeRequest{})}},
	"tidewire.admin.v1.NodeService/GetForecast":        {{"", clients, static(&adminv1.GetForecastRequest{})}},
	"tidewire.admin.v1.ClusterService/GetCluster":      {{"", clients, static(&adminv1.GetClusterRequest{})}},
	"tidewire.admin.v1.ClusterService/GetActivity":     {{"", clients, static(&adminv1.GetActivityRequest{})}},
	"tidewire.admin.v1.ClusterService/TransferLeadership": {{"of a stream", admins, static(&adminv1.TransferLeadershipRequest{Stream: "orders"})},
		{"of a node", admins, static(&adminv1.TransferLeadershipRequest{From: 1})}},
	"tidewire.admin.v1.ClusterService/DrainNode":   {{"", admins, static(&adminv1.DrainNodeRequest{Node: 1, ValidateOnly: true})}},
	"tidewire.admin.v1.ClusterService/UndrainNode": {{"", admins, static(&adminv1.UndrainNodeRequest{Node: 1})}},
	"tidewire.admin.v1.ClusterService/RemoveNode":  {{"", admins, static(&adminv1.RemoveNodeRequest{Node: 1})}},
	"tidewire.admin.v1.ClusterService/KeepNode":    {{"", admins, static(&adminv1.KeepNodeRequest{Node: 1})}},
	"tidewire.admin.v1.ClusterService/Rebalance":   {{"", admins, static(&adminv1.RebalanceRequest{})}},
	"tidewire.admin.v1.ClusterService/ListMoves":   {{"", clients, static(&adminv1.ListMovesRequest{Stream: "secret"})}},
	"tidewire.admin.v1.ConfigService/GetConfig":    {{"", admins, static(&adminv1.GetConfigRequest{})}},
	"tidewire.admin.v1.ConfigService/ReloadConfig": {{"", admins, static(&adminv1.ReloadConfigRequest{})}},
	"tidewire.admin.v1.AccessService/ListRules":    {{"", admins, static(&adminv1.ListRulesRequest{})}},
	"tidewire.admin.v1.AccessService/AddRule": {{"", admins, static(&adminv1.AddRuleRequest{Rule: &adminv1.Rule{
		Effect: "allow", Who: "nobody-else", Rights: []string{"read"}, Subject: "nothing"}})}},
	"tidewire.admin.v1.AccessService/RemoveRule":  {{"", admins, static(&adminv1.RemoveRuleRequest{})}},
	"tidewire.admin.v1.AccessService/Explain":     {{"", admins, static(&adminv1.ExplainRequest{Who: "admin", Right: "read", Subject: "x"})}},
	"tidewire.admin.v1.AccessService/CreateToken": {{"", admins, static(&adminv1.CreateTokenRequest{Who: "nobody-else"})}},
	"tidewire.admin.v1.AccessService/ListTokens":  {{"", admins, static(&adminv1.ListTokensRequest{})}},
	"tidewire.admin.v1.AccessService/RevokeToken": {{"", admins, static(&adminv1.RevokeTokenRequest{})}},
	"tidewire.log.v1.LogService/Produce": {{"", publishers, static(&logv1.ProduceRequest{Message: &logv1.Message{Subject: "orders.new"}})},
		{"to another stream", admins, static(&logv1.ProduceRequest{Message: &logv1.Message{Subject: "secret.new"}})}},
	"tidewire.log.v1.LogService/ProduceStream": {{"", publishers, static(&logv1.ProduceStreamRequest{Messages: []*logv1.Message{{Subject: "orders.new"}}})},
		{"to another stream", admins, static(&logv1.ProduceStreamRequest{Messages: []*logv1.Message{{Subject: "secret.new"}}})}},
	"tidewire.log.v1.LogService/Consume": {{"", subscribers, static(&logv1.ConsumeRequest{Stream: "orders"})},
		{"another stream", admins, static(&logv1.ConsumeRequest{Stream: "secret"})}},
	"tidewire.log.v1.LogService/ConsumeStream": {{"", subscribers, static(&logv1.ConsumeStreamRequest{Filter: "orders.new", Start: fromFirst()})},
		{"too wide", admins, static(&logv1.ConsumeStreamRequest{Filter: ">", Start: fromFirst()})},
		{"as a consumer", subscribers, static(&logv1.ConsumeStreamRequest{Filter: "orders.new", Consumer: "billing"})}},
	"tidewire.log.v1.LogService/GetValue": keyCalls(subscribers, func(store string) proto.Message {
		return &logv1.GetValueRequest{Stream: store, Key: []byte("k")}
	}),
	"tidewire.log.v1.LogService/GetHistory": keyCalls(subscribers, func(store string) proto.Message {
		return &logv1.GetHistoryRequest{Stream: store, Key: []byte("k")}
	}),
	// A change needs the rights to read and to publish, and no other role has both.
	"tidewire.log.v1.LogService/PutValue": keyCalls(admins, func(store string) proto.Message {
		return &logv1.PutValueRequest{Stream: store, Key: []byte("k")}
	}),
	"tidewire.log.v1.LogService/DeleteValue": keyCalls(admins, func(store string) proto.Message {
		return &logv1.DeleteValueRequest{Stream: store, Key: []byte("k")}
	}),
	"tidewire.log.v1.LogService/WatchNode": {{"", clients, static(&logv1.WatchNodeRequest{})}},
	"grpc.health.v1.Health/Check":          {{"", clients, static(&healthpb.HealthCheckRequest{})}},
	"grpc.health.v1.Health/List":           {{"", clients, static(&healthpb.HealthListRequest{})}},
	"grpc.health.v1.Health/Watch":          {{"", clients, static(&healthpb.HealthCheckRequest{})}},
	"grpc.reflection.v1.ServerReflection/ServerReflectionInfo": {{"", clients, static(&reflectpb.ServerReflectionRequest{
		MessageRequest: &reflectpb.ServerReflectionRequest_ListServices{}})}},
	"grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo": {{"", clients, static(&reflectpb.ServerReflectionRequest{
		MessageRequest: &reflectpb.ServerReflectionRequest_ListServices{}})}},
}

// consumerCalls are the rows of a method that concerns one consumer.
func consumerCalls(request func(name string) proto.Message) []call {
	return []call{
		{"", subscribers, func(m *matrix) proto.Message { return request(m.consumer("orders")) }},
		{"of another stream", admins, func(m *matrix) proto.Message { return request(m.consumer("secret")) }},
		{"that does not exist", clients, func(*matrix) proto.Message { return request("none") }},
	}
}

// keyCalls are the rows of a method that concerns one key of a key-value store.
func keyCalls(allowed []role, request func(store string) proto.Message) []call {
	in := func(store string) func(*matrix) proto.Message {
		return func(m *matrix) proto.Message {
			if m.node.catalog.State().Stream(store) == nil {
				if _, err := m.node.createStream(m.t.Context(), cluster.StreamSpec{Name: store, KeepLatest: 1}); err != nil {
					m.t.Fatal(err)
				}
			}
			return request(store)
		}
	}
	return []call{{"", allowed, in("made.store")}, {"in another store", admins, in("vault")}}
}

// consumer makes a consumer that reads a whole stream.
func (m *matrix) consumer(stream string) string {
	m.t.Helper()
	m.names++
	name, st := fmt.Sprint("c", m.names), m.node.catalog.State().Stream(stream)
	q := &wire.Consume{Consumer: name, Config: wire.ConsumerConfig{Kind: wire.KindPositions, Filters: st.Subjects}}
	if err := consumersOf(m.node.partitions.all()[partKey{st.ID, 0}]).configure(q); err != nil {
		m.t.Fatal(err)
	}
	return name
}

// deleted makes a stream that captures a subject with that beginning, and deletes it.
func (m *matrix) deleted(begin string) *cluster.Stream {
	m.t.Helper()
	m.names++
	m.create(fmt.Sprint("d", m.names), fmt.Sprint(begin, m.names))
	st, err := m.node.catalog.DeleteStream(m.t.Context(), fmt.Sprint("d", m.names))
	if err != nil {
		m.t.Fatal(err)
	}
	return st
}

// bearer sends a token with each call.
type bearer string

func (b bearer) GetRequestMetadata(context.Context, ...string) (map[string]string, error) {
	return map[string]string{"authorization": "Bearer " + string(b)}, nil
}
func (bearer) RequireTransportSecurity() bool { return true }

func (m *matrix) grpc(r role) *grpc.ClientConn {
	m.t.Helper()
	options := []grpc.DialOption{grpc.WithTransportCredentials(credentials.NewTLS(m.certs[r].ClientConfig("127.0.0.1", "h2")))}
	if r == reader {
		options = append(options, grpc.WithPerRPCCredentials(bearer(m.token.String())))
	}
	conn, err := grpc.NewClient(m.node.Addr().String(), options...)
	if err != nil {
		m.t.Fatal(err)
	}
	m.t.Cleanup(func() { conn.Close() })
	return conn
}

// services returns the methods of all services that the node says it has.
func (m *matrix) services() (methods []protoreflect.MethodDescriptor) {
	m.t.Helper()
	w, err := reflectpb.NewServerReflectionClient(m.grpc(administrator)).ServerReflectionInfo(m.t.Context())
	if err != nil {
		m.t.Fatal(err)
	}
	if err := w.Send(&reflectpb.ServerReflectionRequest{MessageRequest: &reflectpb.ServerReflectionRequest_ListServices{}}); err != nil {
		m.t.Fatal(err)
	}
	list, err := w.Recv()
	if err != nil {
		m.t.Fatal(err)
	}
	for _, s := range list.GetListServicesResponse().GetService() {
		d, err := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(s.Name))
		if err != nil {
			m.t.Fatal(err)
		}
		all := d.(protoreflect.ServiceDescriptor).Methods()
		for i := range all.Len() {
			methods = append(methods, all.Get(i))
		}
	}
	return methods
}

func TestMatrixOfCalls(t *testing.T) {
	t.Parallel()
	m := newMatrix(t)
	conns := make(map[role]*grpc.ClientConn)
	for _, r := range roles {
		conns[r] = m.grpc(r)
	}
	methods := m.services()
	if len(methods) < 15 {
		t.Fatalf("only %d methods", len(methods))
	}
	for _, method := range methods {
		name := fmt.Sprintf("%s/%s", method.Parent().FullName(), method.Name())
		if len(grpcMatrix[name]) == 0 {
			t.Errorf("%s has no row: say in grpcMatrix who may call it", name)
		}
		for _, c := range grpcMatrix[name] {
			for _, r := range roles {
				want := codes.PermissionDenied
				if r == stranger || r == otherNode {
					want = codes.Unauthenticated
				}
				err := m.invoke(conns[r], name, method, c.request(m))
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

// invoke calls a method, and returns the error of the first answer.
func (m *matrix) invoke(conn *grpc.ClientConn, name string, method protoreflect.MethodDescriptor, request proto.Message) error {
	m.t.Helper()
	kind, err := protoregistry.GlobalTypes.FindMessageByName(method.Output().FullName())
	if err != nil {
		m.t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(m.t.Context(), patience)
	defer cancel()
	answer := kind.New().Interface()
	if !method.IsStreamingServer() {
		return conn.Invoke(ctx, "/"+name, request, answer)
	}
	w, err := conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true, ClientStreams: method.IsStreamingClient()}, "/"+name)
	if err != nil {
		return err
	}
	if err := w.SendMsg(request); err != nil && !errors.Is(err, io.EOF) { // after EOF, RecvMsg has the error
		return err
	}
	return w.RecvMsg(answer)
}

// pages has who may see each page.
var pages = map[string][]role{
	"/": clients, "/metrics": clients, "/version": clients, "/livez": everybody, "/readyz": everybody, "/debug/pprof/": admins,
	"/debug/pprof/cmdline": admins, "/debug/pprof/heap": admins, "/nothing": clients,
	"/console": everybody, "/console/console.js": everybody, // TestMatrixOfConsole has the calls
}

func TestMatrixOfPages(t *testing.T) {
	t.Parallel()
	m := newMatrix(t)
	get := func(r role, page string) (int, string) {
		t.Helper()
		request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "https://"+m.node.Addr().String()+page, http.NoBody)
		if err != nil {
			t.Fatal(err)
		}
		if r == reader {
			request.Header.Set("Authorization", "Bearer "+m.token.String())
		}
		transport := &http.Transport{TLSClientConfig: m.certs[r].ClientConfig("127.0.0.1", "http/1.1")}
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
	_, index := get(administrator, "/")
	for line := range strings.Lines(index) {
		if page, _, _ := strings.Cut(line, " "); strings.HasPrefix(page, "/") && pages[page] == nil {
			t.Errorf("%s has no row: say in pages who may see it", page)
		}
	}
	for page, allowed := range pages {
		for _, r := range roles {
			want := http.StatusForbidden
			if r == stranger || r == otherNode {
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
