// Package nats serves clients that speak the protocol of NATS, JetStream included, as if Tidewire were a NATS server.
//
//	Server    the clients of one node
//	router    finds the subscriptions to a subject, and gives a message to them
//	mesh      one route to each other node, over which the nodes exchange subscriptions and messages
//	link      passes one client's requests about a stream to the node that leads it
//	tail      gives the new records of a partition to plain subscribers
//	stream    a stream that this node leads, and its consumers; package streamrules decides which records it has
//
// The formats are in natscodec/protocol and natscodec/jsapi. The packages below internal/ know nothing of the server:
//
//	monitor     the pages /jsz, /varz and others, and the counts for them
//	ledger      what a consumer has delivered, and what its clients have acknowledged
//	filters     the tree of the router
//	outbox      the bytes that wait for a client
//	large       the memory of large messages
//	messages    finds, counts and purges the messages of a stream
//
// Each connection has two goroutines. One reads and serves operations, in order. The other writes what waits in the
// outbox. No event loop and no goroutine of Raft ever waits for this package.
//
// Messages for a stream go through a native client inside the node. The package writes no files: settings are notes in
// the catalog, and durable consumers are those of the partition.
package nats
