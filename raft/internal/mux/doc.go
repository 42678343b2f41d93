// Package mux carries the requests of all Raft groups of a node over a few connections. It knows a group only as an
// rpc.Replica, and groups know it only as an rpc.Transport. Users get it as raft.Mux.
//
//	link.go      dials another node, and dials again after a loss
//	data.go      gives small appends and bulk frames a connection each
//	conn.go      reads and writes frames, at either end
//	session.go   the end that sends requests
//	serve.go     the end that answers them
//	lane.go      keeps the appends of a group in order
//	alive.go     decides when a connection is lost, and measures round trips
//	version.go   sends a version ahead of the messages
//	rest.go      lets a connection stand in for the heartbeats of idle groups
//
// A wrong checksum or an unreadable message ends the connection. Calls in progress then fail with rpc.ErrUnknownOutcome.
package mux
