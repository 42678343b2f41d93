// Package nats serves programs that speak the protocol of NATS, JetStream included, as if Tidewire were a NATS server.
//
//	Server   the clients of one node, and what they subscribe to
//	router   passes messages on between clients; nobody stores these
//
// Each connection has two goroutines: one reads and serves operations, in order; the other one writes what waits in the outbox.
package nats
