package storage

import (
	"sync"
	"testing"
)

// Most returns the largest number of syncs that ran at once since the last call. It counts syncs that began earlier and still run.
func TestSyncLimitTellsTheMost(t *testing.T) {
	s := NewSyncLimit(3)
	begun, end := make(chan struct{}), make(chan struct{})
	var all sync.WaitGroup
	for range 5 {
		all.Go(func() {
			if err := s.sync(waitingFile{begun: begun, end: end}); err != nil {
				t.Error(err)
			}
		})
	}
	for range 3 {
		<-begun
	}
	if most := s.Most(); most != 3 {
		t.Errorf("Most is %d, want 3", most)
	}
	if most := s.Most(); most != 3 {
		t.Errorf("Most is %d, but 3 syncs still run", most)
	}
	for range 2 {
		end <- struct{}{}
		<-begun // the fourth sync, then the fifth
	}
	for range 3 {
		end <- struct{}{}
	}
	all.Wait()
	if most := s.Most(); most != 3 {
		t.Errorf("Most is %d, but 3 syncs ran", most)
	}
	if most := s.Most(); most != 0 {
		t.Errorf("Most is %d, but no sync ran", most)
	}
}

// waitingFile is a File whose Sync reports that it has begun, and then waits.
type waitingFile struct {
	File
	begun, end chan struct{}
}

func (f waitingFile) Sync() error {
	f.begun <- struct{}{}
	<-f.end
	return nil
}
