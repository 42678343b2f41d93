// Package streamops has what several groups of commands do with a stream: create it, print it as JSON, and say what it
// keeps or what a change deletes.
package streamops
