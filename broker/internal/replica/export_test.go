package replica

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/storage"
)

func (rs *Replicas) AnswerReadable(ctx context.Context, r readableRequest) (bool, error) {
	reply, err := rs.answerReadable(ctx, r)
	return reply == r.Offset, err
}

const ExpiryInterval = expiryInterval

func (f *failedRead) At() time.Time { return f.at }

const FailedReadLasts, SlowRead = failedReadLasts, slowRead

func (ps *Set) Locks() map[uint64]*streamLock            { return ps.locks }
func (ps *Set) Mu() *sync.Mutex                          { return &ps.mu }
func (ps *Set) Set() *atomic.Pointer[map[Key]*Partition] { return &ps.set }

type ReadableRequest = readableRequest

func (s *streamLock) Users() int { return s.users }

const StreamParallel = streamParallel

func (t *Tiering) Unread() *atomic.Pointer[failedRead] { return &t.unread }

func (p *Partition) ReadableFrom(from, end storage.Offset) storage.Offset {
	return p.readableFrom(from, end)
}

func (p *Partition) ReadersWait() bool { return p.readersWait() }
