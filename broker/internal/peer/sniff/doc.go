// Package sniff recognises the protocol of a connection by its first bytes.
package sniff
