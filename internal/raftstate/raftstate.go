// Package raftstate lets the broker read state of package raft that is not part of its public API. That package sets
// the functions when it is initialized.
package raftstate

import "time"

// BallotWriteAge returns for how long a *raft.Group has been writing its term or vote, or 0. It does not block.
var BallotWriteAge func(group any) time.Duration

// RoundTrips calls visit for each link of a *raft.Mux that has measured its round trip.
var RoundTrips func(mux any, visit func(server string, least, mean time.Duration))

// MostIDs is how many ids of records a partition remembers. It is part of the state machine.
const MostIDs = 1 << 18
