//go:build !linux

package harness

func usage(int) (u Usage, err error) { return u, nil }

// writeCalls returns a large number, since this system does not count write calls. StartUntil then does not wait.
func writeCalls(int) int64 { return 1 << 62 }
