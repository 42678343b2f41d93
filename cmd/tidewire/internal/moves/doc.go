// Package moves shows the progress while a cluster moves replicas, for the commands cluster and stream edit.
package moves
