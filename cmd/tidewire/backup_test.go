package main

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/fieldmaskpb"

	"github.com/tidewire/tidewire/broker"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/clitest"
	"github.com/tidewire/tidewire/internal/text/problem"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// backedUp returns a node with one record in each of the streams jobs and orders, and a store with a backup of them.
func backedUp(t *testing.T) (c *shell, store string) {
	c, store = newCLI(t, clitest.StartNode(t, t.TempDir(), true)), t.TempDir()
	c.ok("pub", "jobs.new", "a job")
	c.ok("pub", "orders.new", "an order")
	c.ok("backup", "create", store)
	return c, store
}

func (c *shell) backups(store string) (all []backupJSON) {
	c.t.Helper()
	if err := json.Unmarshal([]byte(c.ok("backup", "ls", store, "--json")), &all); err != nil {
		c.t.Fatal(err)
	}
	return all
}

func TestBackupRm(t *testing.T) {
	c, store := backedUp(t)
	id := c.backups(store)[0].ID
	c.fails(2, []string{"backup", "rm", store, "latest"}, "name each backup")
	c.fails(2, []string{"backup", "rm", store, id, ""}, "name each backup")
	c.fails(1, []string{"backup", "rm", store, id, "20200101T000000Z"}, "has no backup 20200101T000000Z")
	if out := c.ok("backup", "rm", store, id, id); !strings.HasPrefix(out, "removed 1 backup,") || len(c.backups(store)) != 0 {
		t.Errorf("after %q the store has %v", out, c.backups(store))
	}
}

// Backups of one stream do not push out the backup that has the other streams.
func TestBackupKeepsOtherStreams(t *testing.T) {
	c, store := backedUp(t)
	streams := func() (all string) {
		for _, b := range c.backups(store) {
			all += fmt.Sprint(b.Streams)
		}
		return all
	}
	for range 2 {
		c.ok("backup", "create", store, "--stream", "jobs", "--keep", "1")
	}
	if got := streams(); got != "[jobs orders][jobs]" {
		t.Errorf("the backups have %s", got)
	}
	c.ok("backup", "create", store, "--keep", "1")
	if got := streams(); got != "[jobs orders]" {
		t.Errorf("after a backup of all streams, the backups have %s", got)
	}
}

// A restore fails at its second stream, and the same command continues.
func TestRestoreContinues(t *testing.T) {
	_, store := backedUp(t)
	parts, err := filepath.Glob(filepath.Join(store, "records", "*", "2", "0", "*"))
	if err != nil || len(parts) != 1 {
		t.Fatalf("the parts of orders: %v, %v", parts, err)
	}
	aside := filepath.Join(t.TempDir(), "part")
	if err := os.Rename(parts[0], aside); err != nil {
		t.Fatal(err)
	}
	c := newCLI(t, clitest.StartNode(t, t.TempDir(), false))
	c.fails(1, []string{"backup", "restore", store, "--replicas", "3"}, "3 replicas", "--replicas 1")
	c.fails(1, []string{"backup", "restore", store}, "stream orders was not restored completely", "--stream NAME")
	if err := os.Rename(aside, parts[0]); err != nil {
		t.Fatal(err)
	}
	c.ok("backup", "restore", store)
	for stream, first := range map[string]string{"jobs": "a job", "orders": "an order"} {
		c.ok("pub", stream+".new", "later")
		if got := c.ok("sub", stream+".new", "--count", "2"); got != first+"\nlater\n" {
			t.Errorf("stream %s has %q", stream, got)
		}
	}
}

// A stream that refuses new messages when it is full must not come back as one that deletes its oldest. One that keeps messages by interest
// must not remove all if it comes back without consumers.
func TestRestoreKeepsNATSSettings(t *testing.T) {
	node := clitest.StartNode(t, t.TempDir(), false)
	conn, err := grpc.NewClient(node.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	streams := adminv1.NewStreamServiceClient(conn)
	stream := &adminv1.Stream{Name: "files", Restoring: true, Retention: &adminv1.Retention{MaxRecords: 3}, NatsSettings: `{"name":"files","discard":"neither"}`}
	if _, err := streams.CreateStream(t.Context(), &adminv1.CreateStreamRequest{Stream: stream}); status.Code(err) != codes.InvalidArgument {
		t.Errorf("wrong settings: %v", err)
	}
	stream.NatsSettings = `{"name":"files","discard":"new","retention":"interest"}`
	_, err = streams.CreateStream(t.Context(), &adminv1.CreateStreamRequest{Stream: stream})
	if err == nil {
		_, err = streams.UpdateStream(t.Context(), &adminv1.UpdateStreamRequest{Stream: &adminv1.Stream{Name: "files"}, UpdateMask: &fieldmaskpb.FieldMask{Paths: []string{"restoring"}}})
	}
	if err != nil {
		t.Fatal(err)
	}
	c, store := newCLI(t, node), t.TempDir()
	c.ok("backup", "create", store)
	c.ok("backup", "restore", store, "--stream", "files", "--as", "copy", "--no-consumers")
	if got, err := streams.GetStream(t.Context(), &adminv1.GetStreamRequest{Name: "copy"}); err != nil || !got.Stream.KeepsWhenFull ||
		!strings.Contains(got.Stream.NatsSettings, `"retention":"limits"`) {
		t.Errorf("%v, %v", got, err)
	}
}

// A user who may read only some streams is told so, and does not push out the backup that has the others.
func TestBackupWithFewRights(t *testing.T) {
	_, certs := clitest.Authority(t)
	n, err := broker.Start(t.Context(), broker.Config{Address: "127.0.0.1:0", DataDir: t.TempDir(), Dev: true, Certs: certs})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { clitest.StopNode(t, n) })
	admin, shop, store := newCLI(t, n), newCLI(t, n), t.TempDir()
	admin.env["TIDEWIRE_CERTS"] = certs
	shop.env["TIDEWIRE_TOKEN"] = strings.TrimSpace(admin.ok("token", "create", "shop"))
	admin.ok("pub", "jobs.new", "a job")
	admin.ok("pub", "orders.new", "an order")
	if r := admin.run("backup", "create", store); r.code != 0 || r.err != "" {
		t.Fatalf("%+v", r)
	}
	shop.fails(problem.ExitError, []string{"backup", "create", store, "--keep", "1"}, "TW-1007", "none of the streams")
	admin.ok("acl", "allow", "shop", "read", "orders")
	admin.ok("acl", "allow", "shop", "read", "orders.>")
	for range 2 {
		if r := shop.run("backup", "create", store, "--keep", "1"); r.code != 0 || !strings.Contains(r.err, "which you may not read") {
			t.Errorf("%+v", r)
		}
	}
	if all := admin.backups(store); len(all) != 2 || fmt.Sprint(all[0].Streams, all[1].Streams) != "[jobs orders] [orders]" {
		t.Errorf("the store has %+v", all)
	}
}
