package records_test

import (
	"context"
	"io"
	"net"
	"testing"

	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"github.com/tidewire/tidewire/auth"
	"github.com/tidewire/tidewire/broker/admin"
	"github.com/tidewire/tidewire/broker/internal/node"
	. "github.com/tidewire/tidewire/broker/internal/nodetest"
	"github.com/tidewire/tidewire/broker/logapi"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cluster"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// ownNode is the node of a program that uses packages admin and logapi itself.
type ownNode struct {
	admin.Node
	n *node.Node
}

func (o ownNode) Address() string                                   { return o.n.Addr().String() }
func (o ownNode) Replicas() logapi.Replicas                         { return o.n.Manager.LogNode().Replicas() }
func (o ownNode) State() *cluster.State                             { return o.n.Catalog.State() }
func (o ownNode) Sees(id *auth.Identity) func(*cluster.Stream) bool { return o.n.Guard.Sees(id) }
func (o ownNode) WireError(err error) *wire.Error                   { return o.n.WireError(err) }
func (ownNode) Authorize(*auth.Identity, auth.Action, string) error { return nil }

func (ownNode) DialAs(auth.Identity) client.DialFunc {
	return func(ctx context.Context, address string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "tcp", address)
	}
}

func TestReleasedConstructors(t *testing.T) {
	own := ownNode{n: StartNode(t, t.TempDir())}
	service := logapi.New(own, zap.NewNop())
	defer service.Close()
	server := admin.New(admin.Config{Logger: zap.NewNop(), Node: own, Metrics: own.n.Metrics, Log: service})
	defer server.Stop(t.Context())
	socket, _ := net.Pipe()
	conn := server.HTTPConn(socket)
	defer conn.Close()
	if _, err := conn.Call(Short(t), logv1.LogService_Produce_FullMethodName, &logv1.ProduceRequest{Message: &logv1.Message{Subject: "a", Value: []byte("1")}}); err != nil {
		t.Fatal(err)
	}
	var got string
	var after error
	err := conn.Stream(Short(t), logv1.LogService_ConsumeStream_FullMethodName, func(context.Context) error { return nil },
		func() (_ proto.Message, err error) {
			err, after = after, io.EOF
			return &logv1.ConsumeStreamRequest{Filter: "a", Start: FromFirst()}, err
		}, func(answer proto.Message) error {
			got = string(answer.(*logv1.ConsumeStreamResponse).Records[0].Value)
			return context.Canceled
		})
	if got != "1" {
		t.Errorf("read %q: %v", got, err)
	}
}
