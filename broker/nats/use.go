package nats

import (
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/broker/nats/internal/jsapi"
)

// use is what the node tells operators about a consumer. Only the consumer's goroutine changes it.
type use struct {
	used    atomic.Int64 // when a client was last there, in Unix ns
	failure atomic.Pointer[failure]
}

// failure is the oldest record that has come back unfinished.
type failure struct {
	offset uint64
	count  uint32
	why    string
}

// showUse lets the node see the use of a durable consumer, until stop.
func (k *consumer) showUse() (stop func()) {
	log, ok := k.stream.log.(watchedLog)
	if !ok || k.config.Durable == "" {
		return func() {}
	}
	k.noteUse()
	return log.WatchConsumer(jsapi.KeptName(k.stream.log.Stream().Name, k.name), func() (time.Time, uint64, uint32, string) {
		f := k.use.failure.Load()
		if f == nil {
			f = new(failure)
		}
		return time.Unix(0, k.use.used.Load()), f.offset, f.count, f.why
	})
}

// noteUse notes when a client was last there. One that only waits counts too.
func (k *consumer) noteUse() {
	used := k.used
	if time.Since(used) > time.Second && (len(k.waiting) > 0 || k.config.DeliverTo != "" && k.listens()) {
		used = time.Now()
	}
	k.use.used.Store(used.UnixNano())
}

// noteFailure notes that a delivery of a pending record has failed.
func (k *consumer) noteFailure(offset uint64, why string) {
	if old := k.use.failure.Load(); old == nil || offset <= old.offset || k.pending[old.offset] == nil {
		k.use.failure.Store(&failure{offset, uint32(k.pending[offset].count), why})
	}
}
