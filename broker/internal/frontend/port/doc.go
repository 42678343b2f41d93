// Package port listens on the addresses of a node. It admits connections, makes the TLS handshake, and gives each
// connection to the part that speaks its protocol.
package port
