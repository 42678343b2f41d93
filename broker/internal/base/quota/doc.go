// Package quota enforces the quotas of the clients of one node. It does no I/O and never waits for a disk, so event
// loops may call it.
//
// A front end gets the Meter of its client from the Book of the node, and asks it before the client publishes, reads,
// or opens something. A Tab is the account of one quota, and a Meter charges the Tab of each quota that applies to its
// client.
//
// Rates and stored bytes count for the whole cluster. A few times a second, the engine collects a Report from each
// node, and passes them to Tab.Share. That sets the node's share of each rate, and how many bytes it may store until
// the next time.
//
// The rate limit of a stream applies to all its clients together. Streams divides it among the nodes in the same way.
package quota
