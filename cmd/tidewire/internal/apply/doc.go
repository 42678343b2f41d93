// Package apply has the commands apply and export. They read the state of a cluster, and carry out what package
// applyplan decides.
package apply
