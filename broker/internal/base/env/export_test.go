package env

import (
	"sync"
)

func (t *Tasks) Mu() *sync.Mutex { return &t.mu }
