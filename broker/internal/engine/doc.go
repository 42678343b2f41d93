// Package engine implements the operations that clients request, such as publishing, reading and changing streams. It
// is independent of the protocol: the front ends decode the requests, and call it.
package engine
