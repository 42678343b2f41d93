// Package subjectindex knows the subject of each record that a stream holds, and the positions of the consumers of NATS
// clients. It lives in memory, and does no I/O. It is not safe for concurrent use.
package subjectindex
