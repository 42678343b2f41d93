// Package cluster has the commands that show and change nodes and replicas: autopilot, cluster, node and partition.
package cluster
