package nodetest

import (
	"context"
	"strings"
	"testing"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/tidewire/tidewire/broker/internal/node"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// Api is the admin API of a node, reached through the node's port.
type Api struct {
	T testing.TB
	adminv1.StreamServiceClient
	adminv1.NodeServiceClient
	adminv1.ConfigServiceClient
	Conn *grpc.ClientConn
	Ctx  context.Context
}

// Administer connects to the admin API of a node without certificates.
func Administer(t testing.TB, n *node.Node) *Api {
	t.Helper()
	conn, err := grpc.NewClient(n.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	ctx, cancel := context.WithTimeout(context.Background(), 5*Patience) // it serves all calls of a test
	t.Cleanup(cancel)
	return &Api{
		T:                   t,
		StreamServiceClient: adminv1.NewStreamServiceClient(conn),
		NodeServiceClient:   adminv1.NewNodeServiceClient(conn),
		ConfigServiceClient: adminv1.NewConfigServiceClient(conn),
		Conn:                conn,
		Ctx:                 ctx,
	}
}

// Create creates a stream, or fails the test.
func (a *Api) Create(s *adminv1.Stream) *adminv1.Stream {
	a.T.Helper()
	r, err := a.CreateStream(a.Ctx, &adminv1.CreateStreamRequest{Stream: s})
	if err != nil {
		a.T.Fatal(err)
	}
	return r.Stream
}

// Delete deletes a stream, or fails the test.
func (a *Api) Delete(name string) *adminv1.Stream {
	a.T.Helper()
	r, err := a.DeleteStream(a.Ctx, &adminv1.DeleteStreamRequest{Name: name})
	if err != nil {
		a.T.Fatal(err)
	}
	return r.Stream
}

// Refused checks the status and its reason, and that the error says what to do.
func (a *Api) Refused(err error, code codes.Code, reason string) {
	a.T.Helper()
	st := status.Convert(err)
	var info *errdetails.ErrorInfo
	var help *errdetails.Help
	for _, d := range st.Details() {
		switch d := d.(type) {
		case *errdetails.ErrorInfo:
			info = d
		case *errdetails.Help:
			help = d
		}
	}
	if st.Code() != code || info.GetReason() != reason || info.GetDomain() != "tidewire" ||
		!strings.HasPrefix(info.GetMetadata()["id"], "TW-") ||
		len(help.GetLinks()) != 1 || !strings.HasSuffix(help.Links[0].Url, strings.ToLower(info.Metadata["id"])) {
		a.T.Errorf("%v with %v, want %s %s", err, st.Details(), code, reason)
	}
}

// Forecast returns the node's forecast, or fails the test.
func (a *Api) Forecast() *adminv1.Forecast {
	a.T.Helper()
	r, err := a.GetForecast(a.Ctx, &adminv1.GetForecastRequest{})
	if err != nil {
		a.T.Fatal(err)
	}
	return r.Forecast
}
