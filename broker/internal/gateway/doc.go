// Package gateway connects the packages logapi and nats with the node.
package gateway
