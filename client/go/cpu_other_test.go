//go:build !unix

package client

import "time"

// cpu returns 0, because it cannot measure CPU time on this system.
func cpu() time.Duration { return 0 }
