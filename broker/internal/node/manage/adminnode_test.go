package manage_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	reflectpb "google.golang.org/grpc/reflection/grpc_reflection_v1"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/fieldmaskpb"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/disk"
	"github.com/tidewire/tidewire/broker/internal/node"
	"github.com/tidewire/tidewire/broker/internal/peer/sniff"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

func TestAdminStreams(t *testing.T) {
	n := StartNode(t, t.TempDir())
	a := Administer(t, n)
	made := a.Create(&adminv1.Stream{Name: "orders", Partitions: 2, Retention: &adminv1.Retention{MaxAge: durationpb.New(time.Hour), MaxBytes: 1 << 30}})
	if made.Id == 0 || made.Etag == "" || !slices.Equal(made.Subjects, []string{"orders", "orders.>"}) || made.Partitions != 2 || made.CreateTime == nil {
		t.Errorf("%v", made)
	}
	got, err := a.GetStream(a.Ctx, &adminv1.GetStreamRequest{Name: "orders"})
	if err != nil || len(got.Stream.PartitionStates) != 2 || got.Stream.PartitionStates[1].Leader == 0 || got.Stream.Etag != made.Etag {
		t.Errorf("%v, %v", got, err)
	}
	a.Create(&adminv1.Stream{Name: "other"})

	// Etags and masks.
	up := func(st *adminv1.Stream, mask ...string) (*adminv1.Stream, error) {
		r, err := a.UpdateStream(a.Ctx, &adminv1.UpdateStreamRequest{Stream: st, UpdateMask: &fieldmaskpb.FieldMask{Paths: mask}})
		return r.GetStream(), err
	}
	changed, err := up(&adminv1.Stream{Name: "orders", Etag: made.Etag, Retention: &adminv1.Retention{MaxRecords: 7, MaxBytes: 9}}, "retention.max_records")
	if err != nil || changed.Retention.MaxRecords != 7 || changed.Retention.MaxBytes != 1<<30 || changed.Retention.MaxAge.AsDuration() != time.Hour || changed.Etag == made.Etag {
		t.Fatalf("%v, %v", changed, err)
	}
	_, err = up(&adminv1.Stream{Name: "orders", Etag: made.Etag, Retention: &adminv1.Retention{}}, "retention")
	a.Refused(err, codes.Aborted, "ETAG_MISMATCH")
	_, err = a.DeleteStream(a.Ctx, &adminv1.DeleteStreamRequest{Name: "orders", Etag: made.Etag})
	a.Refused(err, codes.Aborted, "ETAG_MISMATCH")
	if changed, err = up(&adminv1.Stream{Name: "orders", Retention: &adminv1.Retention{}}); err != nil || changed.Retention.MaxBytes != 0 {
		t.Errorf("without a mask: %v, %v", changed, err)
	}
	for what, tc := range map[string]struct {
		st     *adminv1.Stream
		mask   string
		code   codes.Code
		reason string
	}{
		"no partitions":  {&adminv1.Stream{Name: "orders"}, "partitions", codes.InvalidArgument, "BAD_REQUEST"},
		"one partition":  {&adminv1.Stream{Name: "orders", Partitions: 1}, "partitions", codes.FailedPrecondition, "UNSUPPORTED"},
		"no replicas":    {&adminv1.Stream{Name: "orders"}, "replicas", codes.InvalidArgument, "BAD_REQUEST"},
		"replicas":       {&adminv1.Stream{Name: "orders", Replicas: 3}, "replicas", codes.FailedPrecondition, "UNSAFE_CHANGE"},
		"unknown field":  {&adminv1.Stream{Name: "orders"}, "colour", codes.InvalidArgument, "BAD_REQUEST"},
		"name":           {&adminv1.Stream{Name: "orders"}, "name", codes.InvalidArgument, "BAD_REQUEST"},
		"nameless":       {&adminv1.Stream{}, "retention", codes.InvalidArgument, "BAD_REQUEST"},
		"removal":        {&adminv1.Stream{Name: "orders", Subjects: []string{"orders"}}, "subjects", codes.FailedPrecondition, "UNSUPPORTED"},
		"overlap":        {&adminv1.Stream{Name: "orders", Subjects: []string{"orders", "orders.>", "other.x"}}, "subjects", codes.FailedPrecondition, "SUBJECT_OVERLAP"},
		"bad subject":    {&adminv1.Stream{Name: "orders", Subjects: []string{"orders", "orders.>", "a..b"}}, "subjects", codes.InvalidArgument, "BAD_NAME"},
		"nobody":         {&adminv1.Stream{Name: "nobody", Retention: &adminv1.Retention{}}, "retention", codes.NotFound, "UNKNOWN_STREAM"},
		"negative age":   {&adminv1.Stream{Name: "orders", Retention: &adminv1.Retention{MaxAge: durationpb.New(-1)}}, "retention", codes.InvalidArgument, "BAD_REQUEST"},
		"nothing to set": {&adminv1.Stream{Name: "orders"}, "", codes.InvalidArgument, "BAD_REQUEST"},
	} {
		var mask []string
		if tc.mask != "" {
			mask = []string{tc.mask}
		}
		_, err := up(tc.st, mask...)
		t.Log(what, err)
		a.Refused(err, tc.code, tc.reason)
	}
	for _, tc := range []struct {
		st     *adminv1.Stream
		code   codes.Code
		reason string
	}{
		{nil, codes.InvalidArgument, "BAD_REQUEST"},
		{&adminv1.Stream{Name: "../etc"}, codes.InvalidArgument, "BAD_NAME"},
		{&adminv1.Stream{Name: "orders", Subjects: []string{"zz"}}, codes.AlreadyExists, "STREAM_EXISTS"},
		{&adminv1.Stream{Name: "b", Subjects: []string{"*.new"}}, codes.FailedPrecondition, "SUBJECT_OVERLAP"},
		{&adminv1.Stream{Name: "b", Partitions: 1 << 30}, codes.ResourceExhausted, "LIMIT"},
		{&adminv1.Stream{Name: "b", Replicas: 3}, codes.FailedPrecondition, "UNSUPPORTED"},
		{&adminv1.Stream{Name: "b", Replicas: 300}, codes.InvalidArgument, "BAD_REQUEST"},
	} {
		_, err := a.CreateStream(a.Ctx, &adminv1.CreateStreamRequest{Stream: tc.st})
		a.Refused(err, tc.code, tc.reason)
	}
	_, err = a.GetStream(a.Ctx, &adminv1.GetStreamRequest{Name: "nobody"})
	a.Refused(err, codes.NotFound, "UNKNOWN_STREAM")
	_, err = a.GetStream(a.Ctx, &adminv1.GetStreamRequest{})
	a.Refused(err, codes.InvalidArgument, "BAD_REQUEST")
	_, err = a.GetStream(a.Ctx, &adminv1.GetStreamRequest{Id: 999})
	a.Refused(err, codes.NotFound, "UNKNOWN_STREAM")
}

// A stream gets a new subject. Publishers may use it as soon as the update is answered. A reader of the old subjects needed no filter
// before, and does not get the new records. A reader that has asked for the new subject gets them.
func TestAdminUpdateSubjects(t *testing.T) {
	n := StartNode(t, t.TempDir(), func(c *env.Config) { c.Dev = false })
	a := Administer(t, n)
	a.Create(&adminv1.Stream{Name: "orders"})
	p := Connect(t, n)
	st := p.StreamOf("orders.a")
	corr, _ := p.Open(st, wire.Open{})
	p.Send(wire.AppendPublish(nil, corr, Batch(t, 0, Message{Subject: "orders.a", Value: "1"})))
	p.Acks(corr, 0, 1)
	narrow, wide := Connect(t, n), Connect(t, n)
	narrowCorr := narrow.Subscribe(wire.Subscribe{Filter: "orders.>", Credit: 1 << 20})
	if got := narrow.Receive(narrowCorr, 1); got[0].Value != "1" {
		t.Error(got)
	}
	wideCorr := wide.Subscribe(wire.Subscribe{Filter: "bills", Credit: 1 << 20})
	if _, err := a.UpdateStream(a.Ctx, &adminv1.UpdateStreamRequest{Stream: &adminv1.Stream{Name: "orders", Subjects: []string{"orders", "orders.>", "bills"}}}); err != nil {
		t.Fatal(err)
	}
	p.Send(wire.AppendPublish(nil, corr, Batch(t, 1, Message{Subject: "bills", Value: "2"})))
	p.Send(wire.AppendPublish(nil, corr, Batch(t, 2, Message{Subject: "orders.a", Value: "3"})))
	p.Acks(corr, 1, 3)
	if got := narrow.Receive(narrowCorr, 1); got[0].Value != "3" {
		t.Errorf("a reader of orders.> got %v", got)
	}
	if got := wide.Receive(wideCorr, 1); got[0].Value != "2" {
		t.Errorf("a reader of bills got %v", got)
	}
}

// An undeleted stream has the same records as before, also if the node was restarted meanwhile.
func TestAdminUndelete(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	n := StartNode(t, dir, func(c *env.Config) { c.Dev = false })
	a := Administer(t, n)
	a.Create(&adminv1.Stream{Name: "orders"})
	publish := func(n *node.Node, sequence uint64, value string) {
		p := Connect(t, n)
		corr, o := p.Open(p.StreamOf("orders.a"), wire.Open{})
		_ = o
		p.Send(wire.AppendPublish(nil, corr, Batch(t, sequence, Message{Subject: "orders.a", Value: value})))
		p.Acks(corr, sequence, sequence+1)
	}
	read := func(n *node.Node, count int) (got []Delivered) {
		p := Connect(t, n)
		return p.Receive(p.Subscribe(wire.Subscribe{Filter: "orders.>", Credit: 1 << 20, Start: wire.Start{From: wire.FromFirst}}), count)
	}
	for i := range 20 {
		publish(n, 0, fmt.Sprintf("value %d", i))
	}
	before := read(n, 20)
	for range 3 { // without a pause, so that stopping and starting overlap
		gone := a.Delete("orders")
		if gone.DeleteTime == nil || gone.PurgeTime.AsTime().Sub(gone.DeleteTime.AsTime()) != 24*time.Hour {
			t.Fatalf("%v", gone)
		}
		back, err := a.UndeleteStream(a.Ctx, &adminv1.UndeleteStreamRequest{Name: "orders"})
		if err != nil || back.Stream.DeleteTime != nil || back.Stream.Id != gone.Id {
			t.Fatal(back, err)
		}
		if got := read(n, 20); fmt.Sprint(got) != fmt.Sprint(before) {
			t.Fatalf("read %v, before %v", got, before)
		}
	}
	_, err := a.UndeleteStream(a.Ctx, &adminv1.UndeleteStreamRequest{Name: "orders"})
	a.Refused(err, codes.FailedPrecondition, "NOT_DELETED")
	_, err = a.UndeleteStream(a.Ctx, &adminv1.UndeleteStreamRequest{Name: "nobody"})
	a.Refused(err, codes.NotFound, "UNKNOWN_STREAM")
	gone := a.Delete("orders")
	StopNode(t, n)

	n = StartNode(t, dir, func(c *env.Config) { c.Dev = false })
	a = Administer(t, n)
	_, err = a.GetStream(a.Ctx, &adminv1.GetStreamRequest{Name: "orders"})
	a.Refused(err, codes.NotFound, "UNKNOWN_STREAM")
	got, err := a.GetStream(a.Ctx, &adminv1.GetStreamRequest{Id: gone.Id})
	if err != nil || got.Stream.DeletedBytes == 0 {
		t.Errorf("%v, %v: the files of a deleted stream take no space", got, err)
	}
	got.GetStream().DeletedBytes = 0 // answers to changes do not have it
	if !proto.Equal(got.GetStream(), gone) {
		t.Errorf("%v, want %v", got, gone)
	}
	taken := a.Create(&adminv1.Stream{Name: "orders"})
	_, err = a.UndeleteStream(a.Ctx, &adminv1.UndeleteStreamRequest{Id: gone.Id})
	a.Refused(err, codes.AlreadyExists, "STREAM_EXISTS")
	if _, err := a.PurgeStream(a.Ctx, &adminv1.PurgeStreamRequest{Id: taken.Id, Force: true}); err != nil {
		t.Fatal(err)
	}
	a.Create(&adminv1.Stream{Name: "thief", Subjects: []string{"orders.a"}})
	_, err = a.UndeleteStream(a.Ctx, &adminv1.UndeleteStreamRequest{Id: gone.Id})
	if a.Refused(err, codes.FailedPrecondition, "SUBJECT_OVERLAP"); !strings.Contains(err.Error(), `"thief"`) {
		t.Error(err)
	}
	a.Delete("thief")
	if _, err = a.UndeleteStream(a.Ctx, &adminv1.UndeleteStreamRequest{Id: gone.Id, Etag: gone.Etag}); err != nil {
		t.Fatal(err)
	}
	if got := read(n, 20); fmt.Sprint(got) != fmt.Sprint(before) {
		t.Errorf("after a restart: %v, before %v", got, before)
	}
	publish(n, 0, "and on")
	StopNode(t, n) // the catalog applies old changes again at start: these must not stop a living stream
	n = StartNode(t, dir, func(c *env.Config) { c.Dev = false })
	if got := read(n, 21); got[20].Value != "and on" {
		t.Error(got[20])
	}
}

func TestAdminPurge(t *testing.T) {
	n := StartNode(t, t.TempDir())
	a := Administer(t, n)
	st := a.Create(&adminv1.Stream{Name: "orders"})
	group := n.Catalog.State().Stream("orders").Partitions[0].Group
	_, err := a.PurgeStream(a.Ctx, &adminv1.PurgeStreamRequest{Name: "orders"})
	a.Refused(err, codes.FailedPrecondition, "NOT_DELETED")
	a.Delete("orders")
	if !n.Disk.Data.Exists(disk.PartitionDir(group)) {
		t.Error("a soft delete has removed the records")
	}
	if _, err := a.PurgeStream(a.Ctx, &adminv1.PurgeStreamRequest{Name: "orders", ValidateOnly: true}); err != nil {
		t.Error(err)
	}
	if _, err := a.PurgeStream(a.Ctx, &adminv1.PurgeStreamRequest{Id: st.Id}); err != nil {
		t.Fatal(err)
	}
	Eventually(t, "the records of a purged stream are gone", func() bool { return !n.Disk.Data.Exists(disk.PartitionDir(group)) })
	_, err = a.UndeleteStream(a.Ctx, &adminv1.UndeleteStreamRequest{Id: st.Id})
	a.Refused(err, codes.NotFound, "UNKNOWN_STREAM")
}

func TestAdminValidateOnlyAndRequestIDs(t *testing.T) {
	dir := t.TempDir()
	n := StartNode(t, dir)
	a := Administer(t, n)
	before := n.Catalog.State()
	r, err := a.CreateStream(a.Ctx, &adminv1.CreateStreamRequest{Stream: &adminv1.Stream{Name: "x"}, ValidateOnly: true, RequestId: "1"})
	if err != nil || r.Stream.Name != "x" || r.Stream.Id != 0 || r.Stream.Partitions != 1 {
		t.Errorf("%v, %v", r, err)
	}
	_, err = a.CreateStream(a.Ctx, &adminv1.CreateStreamRequest{Stream: &adminv1.Stream{Name: "a b"}, ValidateOnly: true})
	a.Refused(err, codes.InvalidArgument, "BAD_NAME")
	if n.Catalog.State() != before {
		t.Error("validate_only has changed the catalog")
	}
	request := &adminv1.CreateStreamRequest{Stream: &adminv1.Stream{Name: "x"}, RequestId: "1"}
	first, err := a.CreateStream(a.Ctx, request)
	if err != nil {
		t.Fatal(err)
	}
	a.Delete("x")
	again, err := a.CreateStream(a.Ctx, request)
	if err != nil || !proto.Equal(first, again) {
		t.Errorf("%v, %v; first %v", again, err, first)
	}
	a.Create(&adminv1.Stream{Name: "secret"})
	if _, err := a.DeleteStream(a.Ctx, &adminv1.DeleteStreamRequest{Name: "secret", RequestId: "0"}); err != nil {
		t.Fatal(err)
	}
	before = n.Catalog.State()
	other := Administer(t, n) // another client, which happens to use the same ids
	for what, call := range map[string]func(id string) error{
		"create": func(id string) error {
			_, err := other.CreateStream(a.Ctx, &adminv1.CreateStreamRequest{Stream: &adminv1.Stream{Name: "y"}, RequestId: id})
			return err
		},
		"create otherwise": func(id string) error {
			_, err := other.CreateStream(a.Ctx, &adminv1.CreateStreamRequest{Stream: &adminv1.Stream{Name: "x", Partitions: 2}, RequestId: id})
			return err
		},
		"update": func(id string) error {
			_, err := other.UpdateStream(a.Ctx, &adminv1.UpdateStreamRequest{Stream: &adminv1.Stream{Name: "y", Retention: &adminv1.Retention{}}, RequestId: id})
			return err
		},
		"delete": func(id string) error {
			_, err := other.DeleteStream(a.Ctx, &adminv1.DeleteStreamRequest{Name: "x", RequestId: id})
			return err
		},
		"undelete": func(id string) error {
			_, err := other.UndeleteStream(a.Ctx, &adminv1.UndeleteStreamRequest{Name: "x", RequestId: id})
			return err
		},
		"purge": func(id string) error {
			_, err := other.PurgeStream(a.Ctx, &adminv1.PurgeStreamRequest{Name: "x", RequestId: id})
			return err
		},
	} {
		for _, id := range []string{"0", "1"} {
			err := call(id)
			if a.Refused(err, codes.InvalidArgument, "REQUEST_ID_REUSED"); err == nil || strings.Contains(fmt.Sprint(err, status.Convert(err).Proto()), "secret") {
				t.Errorf("%s: %v names another client's stream", what, err)
			}
		}
	}
	if n.Catalog.State() != before {
		t.Error("a request id that belongs to another request has changed the catalog")
	}
	_, err = a.CreateStream(a.Ctx, &adminv1.CreateStreamRequest{Stream: &adminv1.Stream{Name: "y"}, RequestId: strings.Repeat("x", 65)})
	a.Refused(err, codes.InvalidArgument, "BAD_REQUEST")
	purge := &adminv1.PurgeStreamRequest{Name: "x", RequestId: "2"}
	gone, err := a.PurgeStream(a.Ctx, purge)
	if err != nil {
		t.Fatal(err)
	}
	StopNode(t, n)
	a = Administer(t, StartNode(t, dir))
	if again, err := a.PurgeStream(a.Ctx, purge); err != nil || !proto.Equal(gone, again) {
		t.Errorf("after a restart: %v, %v; first %v", again, err, gone)
	}
}

// A change is not answered with OK if its stream did not start. When the request is repeated, the answer is OK only after the stream has
// started.
func TestAdminReplayStartsTheStream(t *testing.T) {
	dir := t.TempDir()
	n := StartNode(t, dir, func(c *env.Config) { c.KeepInterval = time.Hour }) // so the keeper does not start it
	a := Administer(t, n)
	group := func(name string) string {
		return filepath.Join(dir, disk.PartitionDir(n.Catalog.State().Stream(name).Partitions[0].Group))
	}
	a.Create(&adminv1.Stream{Name: "first"})
	first := group("first")
	create := &adminv1.CreateStreamRequest{Stream: &adminv1.Stream{Name: "second"}, RequestId: "1"}
	undelete := &adminv1.UndeleteStreamRequest{Name: "first", RequestId: "2"}
	last, err := strconv.Atoi(filepath.Base(first))
	if err != nil {
		t.Fatal(err)
	}
	inTheWay := filepath.Join(filepath.Dir(first), strconv.Itoa(last+1))
	if err := os.WriteFile(inTheWay, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		_, err := a.CreateStream(a.Ctx, create)
		a.Refused(err, codes.Internal, "INTERNAL")
	}
	if got := group("second"); got != inTheWay {
		t.Fatalf("the stream is in %s, the file in its way %s", got, inTheWay)
	}
	if err := os.Remove(inTheWay); err != nil {
		t.Fatal(err)
	}
	if _, err := a.CreateStream(a.Ctx, create); err != nil || !n.Replicas.Serves(n.Catalog.State().Stream("second")) {
		t.Errorf("create, asked again: %v, and the stream is not served", err)
	}

	a.Delete("first")
	Eventually(t, "the deleted stream is taken out", func() bool { return len(n.Replicas.Partitions.All()) == 1 })
	unlock, err := n.Replicas.Partitions.Lock(a.Ctx, n.Catalog.State().DeletedStreams("first")[0].ID) // held while the partitions are being closed
	if err != nil {
		t.Fatal(err)
	}
	unlock()
	if err := os.Rename(first, first+".away"); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		if _, err := a.UndeleteStream(a.Ctx, undelete); err == nil {
			t.Error("undelete says OK without the records")
		}
	}
	if err := os.Rename(first+".away", first); err != nil {
		t.Fatal(err)
	}
	if _, err := a.UndeleteStream(a.Ctx, undelete); err != nil || !n.Replicas.Serves(n.Catalog.State().Stream("first")) {
		t.Errorf("undelete, asked again: %v, and the stream is not served", err)
	}
}

func TestAdminPages(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir())
	a := Administer(t, n)
	for i := range 250 {
		if _, err := n.Catalog.CreateStream(a.Ctx, specNamed(fmt.Sprintf("s%03d", i))); err != nil {
			t.Fatal(err)
		}
	}
	var names []string
	r := &adminv1.ListStreamsRequest{PageSize: 40, NamePrefix: "s"}
	for pages := 0; ; pages++ {
		page, err := a.ListStreams(a.Ctx, r)
		if err != nil || len(page.Streams) > 40 {
			t.Fatal(err)
		}
		for _, st := range page.Streams {
			names = append(names, st.Name)
		}
		if page.NextPageToken == "" {
			break
		}
		switch r.PageToken = page.NextPageToken; pages {
		case 0:
			a.Delete("s039") // the last stream of the page
			a.Delete("s100")
			a.Create(&adminv1.Stream{Name: "s000a"}) // before the place where the page ended
			a.Create(&adminv1.Stream{Name: "s200a"})
			a.Create(&adminv1.Stream{Name: "t"})
		}
	}
	if len(names) != 250 || !slices.IsSorted(names) || slices.Contains(names, "s100") || !slices.Contains(names, "s200a") || len(slices.Compact(names)) != 250 {
		t.Errorf("%d names: %v", len(names), names)
	}
	all, err := a.ListStreams(a.Ctx, &adminv1.ListStreamsRequest{PageSize: 1 << 30, ShowDeleted: true, ShowPartitions: true})
	if err != nil || len(all.Streams) != 253 || all.NextPageToken != "" || len(all.Streams[252].PartitionStates) != 1 {
		t.Errorf("%d, %v", len(all.GetStreams()), err)
	}
	for _, bad := range []*adminv1.ListStreamsRequest{{PageSize: -1}, {PageToken: "x"}, {PageToken: r.PageToken, NamePrefix: "t"}, {PageToken: r.PageToken, NamePrefix: "s", ShowDeleted: true}} {
		_, err := a.ListStreams(a.Ctx, bad)
		a.Refused(err, codes.InvalidArgument, "BAD_REQUEST")
	}
}

// settings is a configuration as the loader shows it.
type settings struct{ err error }

func (s *settings) Settings() []api.Setting {
	return []api.Setting{{Key: "limits.connections", Value: "10", Default: "20", Origin: "flag", Doc: "how many", Reloadable: true},
		{Key: "tls.key_password", Value: "hunter2", Default: "hunter1", Secret: true}}
}

func (s *settings) Reload(context.Context) ([]string, []string, error) {
	return []string{"limits.connections"}, []string{"address"}, s.err
}

func TestAdminNodeAndConfig(t *testing.T) {
	n := StartNode(t, t.TempDir())
	a := Administer(t, n)
	a.Create(&adminv1.Stream{Name: "x", Partitions: 2})
	r, err := a.GetNode(a.Ctx, &adminv1.GetNodeRequest{})
	if err != nil {
		t.Fatal(err)
	}
	if i := r.Node; i.Id != 1 || i.Incarnation != 1 || i.ClusterId != n.Identity.ClusterHex || i.Version != env.Version || i.Streams != 1 || i.Partitions != 2 ||
		!slices.Equal(i.Addresses, []string{n.Addr().String()}) || i.Connections < 1 || i.Draining || i.Uptime.AsDuration() <= 0 ||
		i.Disk.TotalBytes < i.Disk.FreeBytes || i.Disk.FreeBytes == 0 || !slices.ContainsFunc(i.Limits, func(l *adminv1.Limit) bool {
		return l.Name == "credit" && l.Value == n.Config().Credit && l.Unit == "bytes"
	}) {
		t.Errorf("%v", i)
	}
	_, err = a.GetConfig(a.Ctx, &adminv1.GetConfigRequest{})
	a.Refused(err, codes.FailedPrecondition, "NO_SETTINGS")
	_, err = a.ReloadConfig(a.Ctx, &adminv1.ReloadConfigRequest{})
	a.Refused(err, codes.FailedPrecondition, "NO_SETTINGS")

	source := &settings{}
	a = Administer(t, StartNode(t, t.TempDir(), func(c *env.Config) { c.Settings = source }))
	c, err := a.GetConfig(a.Ctx, &adminv1.GetConfigRequest{})
	if err != nil || len(c.Settings) != 2 || c.Settings[0].Value != "10" || strings.Contains(c.String(), "hunter") {
		t.Errorf("%v, %v", c, err)
	}
	if c, err = a.GetConfig(a.Ctx, &adminv1.GetConfigRequest{KeyPrefix: "limits."}); err != nil || len(c.Settings) != 1 {
		t.Errorf("%v, %v", c, err)
	}
	l, err := a.ReloadConfig(a.Ctx, &adminv1.ReloadConfigRequest{})
	if err != nil || !slices.Equal(l.Changed, []string{"limits.connections"}) || !slices.Equal(l.RestartNeeded, []string{"address"}) {
		t.Errorf("%v, %v", l, err)
	}
	source.err = errors.New("limits.connections: -1 is below 1")
	_, err = a.ReloadConfig(a.Ctx, &adminv1.ReloadConfigRequest{})
	if a.Refused(err, codes.FailedPrecondition, "BAD_SETTINGS"); !strings.Contains(err.Error(), "-1 is below 1") {
		t.Error(err)
	}
}

func TestAdminHealthAndReflection(t *testing.T) {
	n := StartNode(t, t.TempDir())
	a := Administer(t, n)
	health := healthpb.NewHealthClient(a.Conn)
	for _, service := range []string{"", "tidewire.admin.v1.StreamService", "tidewire.admin.v1.NodeService", "tidewire.admin.v1.ConfigService"} {
		if r, err := health.Check(a.Ctx, &healthpb.HealthCheckRequest{Service: service}); err != nil || r.Status != healthpb.HealthCheckResponse_SERVING {
			t.Errorf("%q: %v, %v", service, r, err)
		}
	}
	mirror, err := reflectpb.NewServerReflectionClient(a.Conn).ServerReflectionInfo(a.Ctx)
	if err != nil {
		t.Fatal(err)
	}
	if err := mirror.Send(&reflectpb.ServerReflectionRequest{MessageRequest: &reflectpb.ServerReflectionRequest_ListServices{}}); err != nil {
		t.Fatal(err)
	}
	if r, err := mirror.Recv(); err != nil || len(r.GetListServicesResponse().GetService()) < 5 {
		t.Errorf("%v, %v", r, err)
	}
	_ = mirror.CloseSend()

	watch, err := health.Watch(a.Ctx, &healthpb.HealthCheckRequest{})
	if err != nil {
		t.Fatal(err)
	}
	if r, err := watch.Recv(); err != nil || r.Status != healthpb.HealthCheckResponse_SERVING {
		t.Fatal(r, err)
	}
	stopped := make(chan error, 1)
	go func() { stopped <- n.Stop(context.Background()) }()
	if r, err := watch.Recv(); err != nil || r.Status != healthpb.HealthCheckResponse_NOT_SERVING {
		t.Errorf("while draining: %v, %v", r, err)
	}
	if err := <-stopped; err != nil {
		t.Error(err)
	}
}

// A message above the limit is refused before it is read whole, and the connection goes on.
func TestAdminLargeRequest(t *testing.T) {
	a := Administer(t, StartNode(t, t.TempDir()))
	_, err := a.GetStream(a.Ctx, &adminv1.GetStreamRequest{Name: strings.Repeat("x", 10<<20)})
	if status.Code(err) != codes.ResourceExhausted {
		t.Error(err)
	}
	if _, err := a.GetNode(a.Ctx, &adminv1.GetNodeRequest{}); err != nil {
		t.Error(err)
	}
}

// nobody refuses everything, and remembers the actions.
type nobody struct{ asked chan auth.Action }

func (d *nobody) Authorize(id *auth.Identity, action auth.Action, resource []byte) error {
	d.asked <- action
	return &auth.DeniedError{Identity: id.String(), Action: action, Resource: string(resource)}
}

func TestAdminChecksAccess(t *testing.T) {
	deny := &nobody{make(chan auth.Action, 100)}
	a := Administer(t, StartNode(t, t.TempDir(), func(c *env.Config) { c.Authorizer = deny }))
	for i, call := range []func() error{
		func() error { _, err := a.CreateStream(a.Ctx, &adminv1.CreateStreamRequest{}); return err },
		func() error { _, err := a.GetStream(a.Ctx, &adminv1.GetStreamRequest{}); return err },
		func() error { _, err := a.ListStreams(a.Ctx, &adminv1.ListStreamsRequest{}); return err },
		func() error { _, err := a.UpdateStream(a.Ctx, &adminv1.UpdateStreamRequest{}); return err },
		func() error { _, err := a.DeleteStream(a.Ctx, &adminv1.DeleteStreamRequest{}); return err },
		func() error { _, err := a.UndeleteStream(a.Ctx, &adminv1.UndeleteStreamRequest{}); return err },
		func() error { _, err := a.PurgeStream(a.Ctx, &adminv1.PurgeStreamRequest{}); return err },
		func() error { _, err := a.GetNode(a.Ctx, &adminv1.GetNodeRequest{}); return err },
		func() error { _, err := a.GetConfig(a.Ctx, &adminv1.GetConfigRequest{}); return err },
		func() error { _, err := a.ReloadConfig(a.Ctx, &adminv1.ReloadConfigRequest{}); return err },
		func() error {
			w, err := healthpb.NewHealthClient(a.Conn).Watch(a.Ctx, &healthpb.HealthCheckRequest{})
			if err == nil {
				_, err = w.Recv()
			}
			return err
		},
		func() error {
			w, err := reflectpb.NewServerReflectionClient(a.Conn).ServerReflectionInfo(a.Ctx)
			if err == nil {
				_, err = w.Recv()
			}
			return err
		},
	} {
		a.Refused(call(), codes.PermissionDenied, "DENIED")
		if len(deny.asked) != i+1 {
			t.Errorf("call %d asked %d times", i, len(deny.asked)-i)
		}
	}
}

// raw is a codec that sends bytes as they are.
type raw struct{}

func (raw) Marshal(v any) ([]byte, error) { return v.([]byte), nil }

func (raw) Unmarshal([]byte, any) error { return nil }

func (raw) Name() string { return "proto" }

// Every method that creates or finds something by name refuses an illegal name. The error blames the caller, names the field, and the call
// changes nothing.
func TestAdminIllegalNames(t *testing.T) {
	n := StartNode(t, t.TempDir())
	a := Administer(t, n)
	a.Create(&adminv1.Stream{Name: "orders"})
	before := n.Catalog.State()
	violates := func(what string, err error) {
		t.Helper()
		var fields *errdetails.BadRequest
		for _, d := range status.Convert(err).Details() {
			if b, ok := d.(*errdetails.BadRequest); ok {
				fields = b
			}
		}
		if status.Code(err) != codes.InvalidArgument || len(fields.GetFieldViolations()) != 1 || fields.FieldViolations[0].Field == "" || fields.FieldViolations[0].Description == "" {
			t.Errorf("%s: %v with %v, want InvalidArgument with a field", what, err, fields)
		}
	}
	illegal := []string{"", ".", "..", "a..b", ".a", "a.", "../../etc/passwd", "/etc", "a/b", `a\b`, "C:", "a b", "a\tb", "a\nb", "a\x00b", "\x00", "\x1b[31m", "a\u007fb",
		"a\u0085b", "a\u2028b", "ünder", "\u202egnp", "a*", "*", ">", "a.>", strings.Repeat("x", 129), strings.Repeat("x", 300), strings.Repeat("x.", 150) + "x"}
	for _, name := range illegal {
		_, err := a.CreateStream(a.Ctx, &adminv1.CreateStreamRequest{Stream: &adminv1.Stream{Name: name}})
		violates(fmt.Sprintf("create %q", name), err)
		_, err = a.CreateStream(a.Ctx, &adminv1.CreateStreamRequest{Stream: &adminv1.Stream{Name: name}, ValidateOnly: true})
		violates(fmt.Sprintf("create %q, validate_only", name), err)
	}
	for _, subject := range []string{"", ".", "a..b", ".a", "a.", "../x", `a\b`, "a b", "a\tb", "a\nb", "a\x00b", "a\u007fb", "a\u0085b", "a\u2028b", "a*", "a>", ">.a", "a.>.b",
		strings.Repeat("x", 300), strings.Repeat("x.", 150) + "x"} {
		_, err := a.CreateStream(a.Ctx, &adminv1.CreateStreamRequest{Stream: &adminv1.Stream{Name: "fine", Subjects: []string{subject}}})
		violates(fmt.Sprintf("create with subject %q", subject), err)
		_, err = a.UpdateStream(a.Ctx, &adminv1.UpdateStreamRequest{Stream: &adminv1.Stream{Name: "orders", Subjects: []string{"orders", "orders.>", subject}}})
		violates(fmt.Sprintf("update with subject %q", subject), err)
	}
	for what, err := range map[string]error{
		"get": func() error { _, err := a.GetStream(a.Ctx, &adminv1.GetStreamRequest{}); return err }(),
		"update": func() error {
			_, err := a.UpdateStream(a.Ctx, &adminv1.UpdateStreamRequest{Stream: &adminv1.Stream{Retention: &adminv1.Retention{}}})
			return err
		}(),
		"delete":   func() error { _, err := a.DeleteStream(a.Ctx, &adminv1.DeleteStreamRequest{}); return err }(),
		"undelete": func() error { _, err := a.UndeleteStream(a.Ctx, &adminv1.UndeleteStreamRequest{}); return err }(),
		"purge":    func() error { _, err := a.PurgeStream(a.Ctx, &adminv1.PurgeStreamRequest{}); return err }(),
	} {
		violates(what+" without a name", err)
	}

	// The libraries of clients never send text that is not UTF-8. Here it is the name of a stream in a CreateStreamRequest, and a name itself.
	inStream, named := []byte("\x0a\x05\x0a\x03a\xffb"), []byte("\x0a\x03a\xffb")
	for method, request := range map[string][]byte{"CreateStream": inStream, "UpdateStream": inStream, "GetStream": named, "DeleteStream": named, "UndeleteStream": named,
		"PurgeStream": named, "ListStreams": []byte("\xff\xff\xff")} {
		var answer []byte
		err := a.Conn.Invoke(a.Ctx, "/tidewire.admin.v1.StreamService/"+method, request, &answer, grpc.ForceCodec(raw{}))
		violates(method+" with bytes that are not UTF-8", err)
		a.Refused(err, codes.InvalidArgument, "BAD_REQUEST")
	}
	if n.Catalog.State() != before {
		t.Error("a refused name has changed the catalog")
	}
}

// Junk after the preface of HTTP/2 ends that connection. The API goes on.
func TestAdminJunk(t *testing.T) {
	n := StartNode(t, t.TempDir())
	conn, err := net.Dial("tcp", n.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(Patience))
	_, _ = conn.Write(append([]byte(sniff.Http2Preface), bytes.Repeat([]byte{0xff}, 4096)...))
	for buf := make([]byte, 4096); err == nil; {
		_, err = conn.Read(buf)
	}
	if _, err := Administer(t, n).GetNode(context.Background(), &adminv1.GetNodeRequest{}); err != nil {
		t.Error(err)
	}
}

func specNamed(name string) catalog.StreamSpec { return catalog.StreamSpec{Name: name} }
