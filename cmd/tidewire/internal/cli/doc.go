// Package cli is what every command builds on: the inputs and outputs of the program (App), the way to a node with its
// context and credentials (Connection), the formats of results (View), flag types, confirmations and error reports. It
// has no command. Code that only one group of commands needs belongs to that group.
package cli
