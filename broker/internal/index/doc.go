// Package index knows the subject of each record of a stream that NATS clients can see, and where their consumers are. It lives in memory, and
// does no I/O. It is not safe for concurrent use.
package index
