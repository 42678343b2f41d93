// Package subjectindex knows the subject of each record that a stream holds, and where the consumers of NATS clients
// are. It lives in memory, and does no I/O. It is not safe for concurrent use.
package subjectindex
