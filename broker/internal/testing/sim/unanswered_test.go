//go:build sim

package sim

import (
	"errors"
	"testing"
	"time"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

func TestNewSubjectsMergeNoConsumerOfASilentStream(t *testing.T) {
	w := newCluster(t, 3)
	w.create(&adminv1.Stream{Name: "eu", Subjects: []string{"eu.a"}})
	w.create(&adminv1.Stream{Name: "us", Subjects: []string{"us.a"}, Replicas: 1})
	w.create(&adminv1.Stream{Name: "idle", Subjects: []string{"idle.a"}})
	c, down := w.connect(), w.leader("us")
	must(c.Queue(w.ctx, "billing", "eu.>", client.JoinAll()))
	must(c.Queue(w.ctx, "billing", "us.>", client.JoinAll()))
	add := func(stream, subject string, want wire.Code) {
		t.Helper()
		update := catalog.StreamUpdate{Subjects: []string{stream + ".a", subject}}
		_, err := w.machines[down.id%3].node().Engine.As(auth.Identity{}).UpdateStream(w.ctx, stream, update, false)
		if e, ok := errors.AsType[*wire.Error](err); ok && e.Code != want || !ok && (err != nil || want != 0) {
			t.Errorf("adding %s to %s: got %v, want %v", subject, stream, err, want)
		}
	}
	add("eu", "us.b", wire.CodeConsumerExists)
	down.kill()
	time.Sleep(10 * time.Second)
	add("eu", "us.b", wire.CodeConsumerExists)
	add("us", "eu.b", wire.CodeConsumerExists)
	add("idle", "us.c", 0)
}

func TestSilenceDoesNotClearAWrongClock(t *testing.T) {
	w := newCluster(t, 3)
	wrong, right := w.machines[0].node().Jobs, w.machines[1].node().Jobs
	w.machines[0].jump = 48 * time.Hour
	if wrong.ClocksAgree() || right.ClocksAgree() {
		t.Fatal("clocks that are two days apart agree")
	}
	w.machines[0].isolate()
	time.Sleep(10 * time.Second)
	if alone, majority := wrong.ClocksAgree(), right.ClocksAgree(); alone || !majority {
		t.Errorf("clocks agree for the partitioned node: %t, for the majority: %t; want false, true", alone, majority)
	}
}
