// Package protocol reads and writes the bytes of NATS: the operations of clients (parse.go), headers (headers.go), and
// the frames that nodes send to each other (frame.go has their layout). It also knows which subjects are valid, and
// which ones have a meaning. It does no I/O.
package protocol
