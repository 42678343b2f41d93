package env

import "github.com/tidewire/tidewire/broker/internal/sys"

// LowerPriority moves the calling goroutine to a thread with a lower priority, for good. It does nothing in the process of another program:
// that program would wait for such a thread at each garbage collection.
func (env *Env) LowerPriority() {
	if env.Config().OwnsProcess {
		sys.LowerPriority()
	}
}
