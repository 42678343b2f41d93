// Package mcp has `tidewire mcp`, which serves the Model Context Protocol on standard input and output.
//
// A tool turns its arguments into a command line, and runs that command in this process with --output json. So the
// commands and the nodes decide what a user may see and do.
//
//	command.go   the server
//	tool.go      the arguments of a tool: their schema, their check, and the command line that they become
//	reading.go   the tools that read
//	binary.go    leaves out the parts of records that cannot be searched for secrets
//	previews.go  the changes that are allowed, each with its preview
//	confirm.go   makes a change that has a preview
//	run.go       runs a command, and collects its output
//	answer.go    marks an answer as data, and bounds it
//	value.go     JSON that can be cut
//
// The caller may be misled by what it reads. So no argument can name a flag, a command, a file or another cluster, and no
// command gets --yes: a command that would ask fails.
package mcp
