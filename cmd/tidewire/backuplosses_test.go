package main

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/types/known/fieldmaskpb"

	"github.com/tidewire/tidewire/broker"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/clitest"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/streamops"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

func TestRestoreKeepsALossOpen(t *testing.T) {
	t.Parallel()
	s, store, ctx := newSite(t, ""), t.TempDir(), t.Context()
	conn := sure(grpc.NewClient(s.node.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials())))
	defer conn.Close()
	api := adminv1.NewStreamServiceClient(conn)
	id := sure(api.CreateStream(ctx, &adminv1.CreateStreamRequest{Stream: &adminv1.Stream{Name: "a", Restoring: true}})).Stream.Id
	sure(api.RestoreRecords(ctx, &adminv1.RestoreRecordsRequest{Id: id, EndOffset: 1e12, LostEndOffset: 1e12}))
	sure(api.UpdateStream(ctx, &adminv1.UpdateStreamRequest{Stream: &adminv1.Stream{Name: "a"},
		UpdateMask: &fieldmaskpb.FieldMask{Paths: []string{"restoring"}}}))

	const lost = "were lost with their replicas"
	s.says("backup create "+store, lost)
	s.pubs("a", "new")
	s.says("backup create " + store)
	s.says("backup create " + store)
	if got := newestBackup(store).Streams[0].Partitions[0].Lost; len(got) != 1 {
		t.Errorf("the backup has the losses %v", got)
	}
	s.says("backup verify "+store, lost)
	s.says("backup restore "+store+" --stream a --as open", lost)
	if r := s.run("sub", "open", "--no-follow"); r.out != "new\n" || !strings.Contains(r.err, lost) {
		t.Errorf("a reader of the copy gets %+v", r)
	}
	s.says("partition dismiss a 0 --yes")
	s.says("backup create " + store)
	s.says("backup restore " + store + " --stream a --as closed")
	s.says("partition losses closed", "dismissed")
	s.says("sub closed --no-follow", "new")

	s.says("stream ls -o yaml", "records: 1\n")
	s.says("stream show a -o yaml", "records: 1\n")
	described := sure(api.GetStream(ctx, &adminv1.GetStreamRequest{Id: id})).Stream
	if got := streamops.RemovedRecords(new(streamops.FromAdmin(described)), described, false); !strings.Contains(got, "(at most 1; ") {
		t.Errorf("stream rm asks %q", got)
	}
}

// corruptNode returns a node whose stream a has the records one and two, between three corrupt ones.
func corruptNode(t *testing.T) *broker.Node {
	dir := t.TempDir()
	n := clitest.StartNode(t, dir, true)
	newCLI(t, n).pubs("a", "doomed one doomed two doomed")
	clitest.StopNode(t, n)
	segment := sure(filepath.Glob(filepath.Join(dir, "partitions", "1", "*.seg")))[0]
	sure(0, os.WriteFile(segment, bytes.ReplaceAll(sure(os.ReadFile(segment)), []byte("doomed"), []byte("broken")), 0o640))
	return clitest.StartNode(t, dir, true)
}

func TestMirrorPassesDismissedCorruption(t *testing.T) {
	t.Parallel()
	n, to := corruptNode(t), newSite(t, "")
	defer clitest.StopNode(t, n)
	from, mirror := newCLI(t, n), "mirror a --once --from "+n.Addr().String()
	to.fails(1, strings.Fields(mirror), "tidewire partition dismiss a 0")
	from.run("sub", "a", "--no-follow") // finds the other ranges
	from.says("partition dismiss a 0 --yes")
	to.says(mirror, "the source has lost offsets 2 to")
	to.says(mirror)
	to.says("sub a --no-follow", "one\ntwo\n")
}

func TestRestoreReportsCorruptRecords(t *testing.T) {
	t.Parallel()
	n, store := corruptNode(t), t.TempDir()
	for range 2 {
		newCLI(t, n).says("backup create "+store, "offsets 2 to 2")
	}
	clitest.StopNode(t, n)

	s := newSite(t, "")
	s.says("backup restore "+store, "offsets 2 to 2")
	s.pubs("a", "new")
	for _, how := range []string{"--no-follow", "--as group --count 3", "--queue workers --count 3"} {
		r := s.run(strings.Fields("sub a " + how)...)
		if r.out != "one\ntwo\nnew\n" || strings.Count(r.err, "were corrupt") != 3 {
			t.Errorf("%s: %+v", how, r)
		}
	}
	s.says("partition losses a", "2 to 2", "source-corruption", "open")
	if r := s.run("why", "-o", "wide"); !strings.Contains(r.out, "restored backup") {
		t.Errorf("why: %+v", r)
	}
	s.says("partition dismiss a 0 --yes")
	s.says("sub a --no-follow", "one\ntwo\nnew\n")

	s.says("backup restore " + store + " --stream a --as empty --until 2001-01-01T00:00:00Z")
	s.says("partition losses empty", "no known losses")
}
