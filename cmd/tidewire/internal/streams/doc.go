// Package streams has the command stream.
package streams
