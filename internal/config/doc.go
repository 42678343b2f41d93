// Package config builds the configuration of a node's process from a YAML file, the environment and flags, and reloads it.
//
// table.go lists every Setting once. The flags, variables, documents and schema are generated from it. Load reads all
// sources and reports every mistake at once (Problems). Source holds the configuration of a running process.
package config
