// Package sys asks the operating system: limits of files and memory, sockets, locks and priorities.
package sys
