// Package native serves Tidewire's own protocol (docs/protocol.md) on gnet's event loops.
//
// # Terms
//
//	session       one client connection
//	conversation  what a client has opened under one Corr, the correlation ID in a frame's header
//	cursor        a client's read position in one partition
//	turn          the short time for which a loop serves one connection before it yields to the others
//	gateway       a client inside a node, through which another front end publishes and reads
//
// # Who owns what
//
//	event loop          its sessions and what belongs to them: conversations, producers, subscriptions,
//	                    output, and cursors except while a reader goroutine has them. The loop decodes,
//	                    checks, queues, and writes what is ready. It never reads the disk or mapped memory,
//	                    and never waits for Raft, a full channel, or a lock that is held while either is.
//	Raft's FSM          calls Committed and Advanced, which post to the loops (produce.go, watch.go)
//	reader goroutines   a cursor that has to read the disk or cut a batch, until the read ends (readerpool.go);
//	                    their number is fixed
//	request goroutines  requests that wait for Raft or for other nodes (session.runOffLoop); a session has a
//	                    bounded number of them
//
// Other goroutines hand work to a loop with loop.post, postRead and postAdvanced. However much is posted, the
// loop is woken once.
//
// # Bytes
//
// A PUBLISH aliases the loop's read buffer until raft.Partition.Enqueue has copied it. That is the only copy.
//
// On the loop, recent records are appended to the session's output buffer as RECORDS. A reader goroutine builds
// RECORDS in a buffer of its own, which becomes the output buffer or is copied to it. When gnet's Write
// returns, the buffer is free again.
package native
