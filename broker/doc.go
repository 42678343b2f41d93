// Package broker runs a node of Tidewire in a Go program: Start starts one from a Config, and Node.Stop ends it. For
// tests, package brokertest does both.
//
// The parts of a node are in broker/internal. docs/architecture.md describes them.
package broker
