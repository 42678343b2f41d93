// Package sys wraps what a node needs from the operating system: limits of files and memory, sockets, locks and thread
// priorities.
package sys
