// Package gateway connects package logapi with the node.
package gateway
