// Package raftstate lets the broker use parts of package raft that are not in its public API. That package sets
// the functions when it is initialized.
package raftstate

import "time"

// BallotWriteAge returns for how long a *raft.Group has been writing its term or vote, or 0. It does not block.
var BallotWriteAge func(group any) time.Duration

// RoundTrips calls visit for each link of a *raft.Mux that has measured its round trip.
var RoundTrips func(mux any, visit func(server string, least, mean time.Duration))

// MostIDs is how many ids of records a partition remembers. It is part of the state machine.
const MostIDs = 1 << 18

// Retry calls write, and may call it again after an error, for example when it has made room on the disk.
type Retry func(write func() error) error

// OpenStable and OpenCatalogStable are raft.OpenStableWith and raft.OpenCatalogStableWith, for files that are written
// through retry. The results have the same types.
var OpenStable, OpenCatalogStable func(path string, repaired func(string, error), retry Retry) (any, error)
