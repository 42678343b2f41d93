// Package kafka is the front end for programs that speak Kafka's protocol. A topic is a stream, with the same
// partitions and offsets, and a broker id is the number of a node. The front end parses, calls the engine and encodes.
// requests.go lists the requests, and each has a file. notoffered.go has the reasons for the others.
//
// Connections come from the node's own port, after their first byte has shown the protocol. Each has two goroutines
// (conn.go). One reads requests and hands the batches of Produce to the log. The other serves all other requests, and
// writes the answers in their order.
package kafka
