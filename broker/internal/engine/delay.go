package engine

import (
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/proto/wire"
)

// allowDelays returns an error if a record has a delay after which no queue could deliver it, or that a node would ignore.
func (en *Engine) allowDelays(w *Workspace, st *cluster.Stream, it wire.Iterator) error {
	defer func() { clear(w.headers[:cap(w.headers)]) }() // they refer to the batch
	for rec := (wire.Record{}); it.Next(&rec); {
		w.headers = w.headers[:0]
		for h := range rec.Headers {
			w.headers = append(w.headers, h)
		}
		delayed, err := wire.CheckDelay(w.headers, st.Retention.MaxAge)
		if err == nil && delayed {
			err = en.AllRead(cluster.FormatDelays)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
