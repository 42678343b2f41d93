// Package engine does what a client can ask for, in any protocol.
package engine
