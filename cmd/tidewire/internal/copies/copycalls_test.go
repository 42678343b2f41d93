package copies

import (
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/clitest"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// During a restore or a mirror, an address begins to lead to another cluster.
func TestCopiesWriteToNoOtherCluster(t *testing.T) {
	own, other := clitest.StartNode(t, t.TempDir(), false).Addr().String(), clitest.StartNode(t, t.TempDir(), false).Addr().String()
	cn := &cli.Connection{App: new(cli.App), Timeout: time.Minute}
	at := func(address string) *grpc.ClientConn {
		target := &restoreTarget{cn: cn, addresses: []string{address}}
		t.Cleanup(target.close)
		conn, err := target.connection(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		return conn
	}
	got, err := adminv1.NewNodeServiceClient(at(own)).GetNode(t.Context(), &adminv1.GetNodeRequest{})
	if err != nil {
		t.Fatal(err)
	}
	cn.Cluster = got.Node.ClusterId
	if found := cn.Answering(t.Context(), []string{other, own}); !slices.Equal(found, []string{own}) {
		t.Errorf("got the addresses %q, want only %s", found, own)
	}
	create := &adminv1.CreateStreamRequest{Stream: &adminv1.Stream{Name: "a"}}
	if _, err := adminv1.NewStreamServiceClient(at(own)).CreateStream(t.Context(), create); err != nil {
		t.Error(err)
	}
	_, err = adminv1.NewStreamServiceClient(at(other)).CreateStream(t.Context(), create)
	if err == nil || !strings.Contains(err.Error(), "another cluster") {
		t.Errorf("the other cluster answers with %v", err)
	}
}
