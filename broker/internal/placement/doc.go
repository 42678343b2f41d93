// Package placement moves replicas and leaders to where the catalog wants them. Package catalog plans the moves.
package placement
