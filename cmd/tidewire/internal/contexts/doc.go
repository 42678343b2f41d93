// Package contexts has the command context. Package cli reads and writes the file of contexts.
package contexts
