// Package copies has the commands that copy streams into and out of a cluster: backup and mirror.
package copies
