package accept

import (
	"testing"

	"github.com/nats-io/nats.go/jetstream"
)

// A backup does not bring back the jobs that were finished before it, although an earlier backup has them.
func TestClusterBackupAfterAcks(t *testing.T) {
	m, ctx, store := newMoving(t, 3), limited(t), t.TempDir()
	run := func(line, words string) { m.ends(m.start("tidewire "+line+" --server new:7420"), 0, words) }
	jobs, err := m.to.CreateStream(ctx, jetstream.StreamConfig{Name: "JOBS", Retention: jetstream.WorkQueuePolicy, Replicas: 3})
	must(t, err)
	for range 3 {
		_, err = m.to.Publish(ctx, "JOBS", []byte("a job"))
		must(t, err)
	}
	run("backup create "+store, "new: 3 records")
	worker, err := jobs.CreateConsumer(ctx, jetstream.ConsumerConfig{Durable: "worker"})
	must(t, err)
	must(t, next(t, worker).DoubleAck(ctx))
	run("stream show JOBS", "until a consumer has acked it")
	run("backup create "+store, "new: 2 records")
	run("backup create "+store, "new: 0 records")
	run("stream rm JOBS --purge --yes", "JOBS")
	run("backup restore "+store, "JOBS: 2 records")
}
