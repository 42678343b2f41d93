package storage

import "testing"

// If the pool is emptied while a spare is being prepared, it still counts that spare exactly once.
func TestShrinkWhileASpareIsMade(t *testing.T) {
	const size = 4 << 10
	for name, refuse := range map[string]bool{"made": false, "refused": true} {
		t.Run(name, func(t *testing.T) {
			fsys, err := OSFS(t.TempDir())
			if err != nil {
				t.Fatal(err)
			}
			p, err := NewPool(fsys, "pool", 16*size)
			if err != nil {
				t.Fatal(err)
			}
			defer p.Close()
			space := &controlledSpace{asked: make(chan struct{}), answer: make(chan bool), made: make(chan struct{})}
			p.SetSpace(space)
			p.want(size)
			<-space.asked
			p.Shrink()
			if got := p.Bytes(); got != size {
				t.Errorf("%d bytes while a spare of %d bytes is being prepared", got, size)
			}
			space.answer <- !refuse
			if !refuse {
				<-space.made // Close deletes a spare that is not finished
			}
			if err := p.Close(); err != nil { // waits until the pool's goroutine has ended
				t.Fatal(err)
			}
			want := int64(size)
			if refuse {
				want = 0
			}
			if got := p.Bytes(); got != want {
				t.Errorf("%d bytes in the pool, want %d", got, want)
			}
		})
	}
}

// controlledSpace is a Space that waits for the test to answer.
type controlledSpace struct {
	asked  chan struct{}
	answer chan bool
	made   chan struct{}
}

func (h *controlledSpace) Reserve(int64) bool { h.asked <- struct{}{}; return <-h.answer }
func (h *controlledSpace) Release(int64)      { h.made <- struct{}{} }
