// Package roster tracks the clients that are connected to a node, what they publish and read, and which clients the
// node has refused. It does no I/O.
//
// A front end adds a client when it knows who the client is, and removes it when the connection ends. The front ends do
// not add other nodes, nor the Go clients inside the node through which NATS and gRPC publish. So each record counts
// once, at the front end through which it came or left.
//
// The methods of a nil *Client do nothing, so a front end needs no second path for the connections that it does not add.
package roster
