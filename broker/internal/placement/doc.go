// Package placement moves replicas and leaders to where the catalog wants them. Package cluster plans the moves.
package placement
