// Package node builds the parts of a node, connects them, and starts and stops them in the right order.
package node
