package main

import "runtime"

var cores = runtime.GOMAXPROCS(0) // those that the cgroup allows

// addThread lets the node run Go code on one thread more than there are cores, unless the environment sets GOMAXPROCS. A goroutine in fdatasync
// keeps its thread until the runtime notices, and the event loops must go on meanwhile. More threads only compete for the cores.
func addThread(getenv func(string) string) {
	if getenv("GOMAXPROCS") == "" {
		runtime.GOMAXPROCS(cores + 1)
	}
}
