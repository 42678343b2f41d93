package nodetest

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	reflectpb "google.golang.org/grpc/reflection/grpc_reflection_v1"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/node"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/auth/creds"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

// This file supports the access matrix: tests that try every way to ask a node for something, with every role. Those
// tests fail if a way has no row, so a new frame, method or page needs a decision on who may use it.

// Role is a client of the matrix.
type Role string

const (
	Administrator Role = "admin"    // everything
	Publisher     Role = "shop"     // publish to orders.> and made.>
	Reader        Role = "report"   // read orders.> and made.>, with a token
	creator       Role = "builder"  // create in orders.> and made.>
	NobodyKnown   Role = "guest"    // has a certificate, and no rights
	Stranger      Role = "stranger" // has neither certificate nor token
	OtherNode     Role = "n2"       // has the certificate of a node
)

var Roles = []Role{Administrator, Publisher, Reader, creator, NobodyKnown, Stranger, OtherNode}

// Sets of roles that have a right.
var (
	Admins      = []Role{Administrator}
	Publishers  = []Role{Administrator, Publisher}
	Subscribers = []Role{Administrator, Reader}
	Creators    = []Role{Administrator, creator}
	Involved    = []Role{Administrator, Publisher, Reader, creator}
	Clients     = []Role{Administrator, Publisher, Reader, creator, NobodyKnown}
	Everybody   = Roles
)

// Matrix is a secure node with a client for each role.
type Matrix struct {
	T     *testing.T
	Node  *node.Node
	Certs map[Role]*creds.Dir
	Token creds.Token // of the reader
	Names int         // of streams that were made for one cell
}

// Allow returns a rule that gives a role one permission on a subject.
func Allow(who Role, right auth.Right, subject string) auth.Rule {
	return auth.Rule{Effect: auth.Allow, Who: string(who), Rights: []auth.Right{right}, Subject: subject}
}

// NewMatrix starts a secure node, and gives it the streams and rules of the matrix.
func NewMatrix(t *testing.T) *Matrix {
	ca := NewCA(t)
	return NewMatrixOf(t, ca, StartSecure(t, ca, func(c *env.Config) { c.Pprof = true }))
}

// NewMatrixOf gives a node the streams and rules of the matrix.
func NewMatrixOf(t *testing.T, ca *TestCA, n *node.Node) *Matrix {
	m := &Matrix{T: t, Node: n, Certs: make(map[Role]*creds.Dir)}
	for _, r := range Roles {
		as := creds.Client
		dir := t.TempDir()
		switch r {
		case Stranger, Reader:
			ca.Write(dir, creds.CAFile, "CERTIFICATE", ca.Cert.Raw)
		case OtherNode:
			as = creds.Node
			dir = ca.Node(string(r))
		default:
			dir = ca.Client(string(r))
		}
		var err error
		m.Certs[r], err = creds.Open(dir, as)
		if err != nil {
			t.Fatal(err)
		}
	}
	for _, subject := range []string{"orders.>", "made.>"} {
		// so three roles may know of a stream that only one of them may change
		AddRules(t, m.Node, Allow(Publisher, auth.RightPublish, subject), Allow(Reader, auth.RightRead, subject),
			Allow(creator, auth.RightCreate, subject))
	}
	m.Token = AddToken(t, m.Node, string(Reader))
	m.Create("orders", "orders.>")
	m.Create("secret", "secret.>")
	return m
}

// AddRules adds access rules to the catalog, and returns them with their IDs.
func AddRules(t testing.TB, n *node.Node, rules ...auth.Rule) (added []auth.Rule) {
	t.Helper()
	changeCatalog(t, func() (err error) {
		added, err = n.Catalog.AddRules(t.Context(), rules)
		return err
	})
	return added
}

// AddToken creates a token for a client, valid for an hour.
func AddToken(t testing.TB, n *node.Node, name string) creds.Token {
	t.Helper()
	token := creds.NewToken(creds.Fingerprint{})
	hash := token.Hash()
	stored := catalog.Token{ID: token.ID, Name: name, Hash: hash[:]}
	if _, err := n.Catalog.AddToken(t.Context(), stored, time.Hour); err != nil {
		t.Fatal(err)
	}
	return token
}

// Create makes a stream without a client.
func (m *Matrix) Create(name, subject string) *catalog.Stream {
	m.T.Helper()
	st, err := Operator(m.Node).CreateStream(m.T.Context(), catalog.StreamSpec{Name: name, Subjects: []string{subject}},
		false)
	if err != nil {
		m.T.Fatal(err)
	}
	return st
}

// Fresh makes a stream for one cell, which may delete it. It captures a subject in which the creator may create.
func (m *Matrix) Fresh() *catalog.Stream {
	m.Names++
	return m.Create(fmt.Sprint("fresh", m.Names), fmt.Sprint("made.fresh", m.Names))
}

// dial connects with what the role has.
func (m *Matrix) dial(r Role, protocol string) net.Conn {
	m.T.Helper()
	p := Dial(m.T, m.Node)
	c := tls.Client(p.Conn, m.Certs[r].ClientConfig("127.0.0.1", protocol))
	if err := c.Handshake(); err != nil {
		m.T.Fatal(r, err)
	}
	return c
}

// Greet sends HELLO, and returns the code of the refusal, or 0.
func (m *Matrix) Greet(r Role) (*WireClient, wire.Code) {
	m.T.Helper()
	p := &WireClient{T: m.T, Conn: m.dial(r, creds.ProtocolClient)}
	h := Hello()
	h.MaxVersion = wire.VersionSources
	h.Features = wire.FeatureConsumers | wire.FeatureFilteredFetch | wire.FeatureLarge
	if r == Reader {
		h.Mechanism = wire.MechanismToken
		h.Credentials = []byte(m.Token.Credentials())
	}
	p.Send(h.AppendTo([]byte(wire.Magic), 0))
	return p, p.Outcome()
}

// Outcome reads one frame, and returns the code of its error, or 0.
func (p *WireClient) Outcome() wire.Code {
	p.T.Helper()
	f, err := p.Read()
	if err != nil {
		p.T.Fatal(err)
	}
	if f.Op != wire.OpError {
		return 0
	}
	var e wire.Error
	if err := e.Decode(f.Body); err != nil {
		p.T.Fatal(err)
	}
	return e.Code
}

// Ask sends one frame on a new Corr, and returns the outcome.
func (p *WireClient) Ask(body interface{ AppendTo([]byte, uint32) []byte }) wire.Code {
	p.T.Helper()
	p.Send(body.AppendTo(nil, p.Next()))
	return p.Outcome()
}

// Open asks to open a producer in a stream, and returns the code of the refusal, or 0.
func (m *Matrix) Open(p *WireClient, name string) wire.Code {
	st := m.Node.Catalog.State().Stream(name)
	return p.Ask(&wire.Open{Stream: st.ID, MapVersion: st.MapVersion})
}

// Subscribe asks to subscribe to orders.>, and returns the code of the refusal, or 0.
func (m *Matrix) Subscribe(p *WireClient) wire.Code {
	return p.Ask(&wire.Subscribe{Filter: "orders.>", Credit: 1 << 20})
}

// Consume joins a consumer of its own in the stream orders. It has no credit, so no records follow.
func (m *Matrix) Consume(p *WireClient, filter, dead string) wire.Code {
	m.Names++
	q := wire.Consume{
		Stream:   m.Node.Catalog.State().Stream("orders").ID,
		Consumer: fmt.Sprint("c", m.Names),
		Member:   "m",
		Config:   wire.ConsumerConfig{Kind: wire.KindPositions, Filters: []string{filter}},
	}
	if dead != "" {
		q.Config.Kind = wire.KindQueue
		q.Config.DeadLetter = dead
		q.MaxInFlight = 1
	}
	return p.Ask(&q)
}

// Consumer makes a consumer that reads a whole stream.
func (m *Matrix) Consumer(stream string) string {
	m.T.Helper()
	m.Names++
	name := fmt.Sprint("c", m.Names)
	st := m.Node.Catalog.State().Stream(stream)
	PutConsumer(m.T, m.Node, st.ID, name, Positions(st.Subjects...))
	return name
}

// Deleted makes a stream that captures a subject with that beginning, and deletes it.
func (m *Matrix) Deleted(begin string) *catalog.Stream {
	m.T.Helper()
	m.Names++
	m.Create(fmt.Sprint("d", m.Names), fmt.Sprint(begin, m.Names))
	st, err := m.Node.Catalog.DeleteStream(m.T.Context(), fmt.Sprint("d", m.Names))
	if err != nil {
		m.T.Fatal(err)
	}
	return st
}

// bearer sends a token with each call.
type bearer string

func (b bearer) GetRequestMetadata(context.Context, ...string) (map[string]string, error) {
	return map[string]string{"authorization": "Bearer " + string(b)}, nil
}

func (bearer) RequireTransportSecurity() bool { return true }

// Grpc returns a gRPC connection with the credentials of a role.
func (m *Matrix) Grpc(r Role) *grpc.ClientConn {
	m.T.Helper()
	options := []grpc.DialOption{
		grpc.WithTransportCredentials(credentials.NewTLS(m.Certs[r].ClientConfig("127.0.0.1", "h2"))),
	}
	if r == Reader {
		options = append(options, grpc.WithPerRPCCredentials(bearer(m.Token.String())))
	}
	conn, err := grpc.NewClient(m.Node.Addr().String(), options...)
	if err != nil {
		m.T.Fatal(err)
	}
	m.T.Cleanup(func() { conn.Close() })
	return conn
}

// Services returns the methods of all services that the node says it has.
func (m *Matrix) Services() (methods []protoreflect.MethodDescriptor) {
	m.T.Helper()
	w, err := reflectpb.NewServerReflectionClient(m.Grpc(Administrator)).ServerReflectionInfo(m.T.Context())
	if err != nil {
		m.T.Fatal(err)
	}
	request := &reflectpb.ServerReflectionRequest{MessageRequest: &reflectpb.ServerReflectionRequest_ListServices{}}
	if err := w.Send(request); err != nil {
		m.T.Fatal(err)
	}
	list, err := w.Recv()
	if err != nil {
		m.T.Fatal(err)
	}
	for _, s := range list.GetListServicesResponse().GetService() {
		d, err := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(s.Name))
		if err != nil {
			m.T.Fatal(err)
		}
		all := d.(protoreflect.ServiceDescriptor).Methods()
		for i := range all.Len() {
			methods = append(methods, all.Get(i))
		}
	}
	return methods
}

// Invoke calls a method, and returns the error of the first answer.
func (m *Matrix) Invoke(
	conn *grpc.ClientConn, name string, method protoreflect.MethodDescriptor, request proto.Message,
) error {
	m.T.Helper()
	kind, err := protoregistry.GlobalTypes.FindMessageByName(method.Output().FullName())
	if err != nil {
		m.T.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(m.T.Context(), Patience)
	defer cancel()
	answer := kind.New().Interface()
	if !method.IsStreamingServer() {
		return conn.Invoke(ctx, "/"+name, request, answer)
	}
	w, err := conn.NewStream(ctx, &grpc.StreamDesc{
		ServerStreams: true,
		ClientStreams: method.IsStreamingClient(),
	}, "/"+name)
	if err != nil {
		return err
	}
	if err := w.SendMsg(request); err != nil && !errors.Is(err, io.EOF) { // after EOF, RecvMsg has the error
		return err
	}
	return w.RecvMsg(answer)
}
