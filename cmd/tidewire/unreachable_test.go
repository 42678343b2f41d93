package main

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"

	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

func TestReadersSayWhileALeaderIsUnreachable(t *testing.T) {
	said, answers := new(buffer), make(chan error)
	stop := (&connection{app: &app{err: said}}).watchLeaders(func() error { return <-answers })
	gone := errors.New("node 2")
	for _, err := range []error{gone, nil, gone, gone, gone, nil} {
		answers <- err
	}
	close(answers)
	stop()
	if want := "the records of some partitions may be delayed: node 2\nno longer waiting for a leader\n"; said.String() != want {
		t.Errorf("got %q, want %q", said, want)
	}
}

// During a restore or a mirror, an address begins to lead to another cluster.
func TestCopiesWriteToNoOtherCluster(t *testing.T) {
	own, other := startNode(t, t.TempDir(), false).Addr().String(), startNode(t, t.TempDir(), false).Addr().String()
	cn := &connection{timeout: time.Minute}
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
	cn.cluster = got.Node.ClusterId
	if found := cn.answering(t.Context(), []string{other, own}); !slices.Equal(found, []string{own}) {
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
