package cli

import (
	"io"
	"sync"

	"github.com/spf13/cobra"

	client "github.com/tidewire/tidewire/client/go"
)

// App has the inputs, outputs and environment of a command.
type App struct {
	Version  string // of this program
	Commit   string // that it was built from
	Self     string // the name by which this program was called
	In       io.Reader
	Out      io.Writer // results
	Err      io.Writer // errors, questions and other messages
	Getenv   func(string) string
	Environ  func() []string // nil: empty
	Exit     func(code int)  // ends the process at once, without running deferred functions
	Typed    bool            // In is a terminal, so a user can answer questions
	Terminal bool            // Err is a terminal
	Color    bool            // use colour in Err
	OutColor bool            // use colour in Out
	Width    int             // of the terminal at Out, in cells; 0 if Out is not a terminal

	Completing bool // a shell asks for completions; set it before the commands are made

	Colors string                   // --color
	Format string                   // --output
	bars   barFlags                 // --progress, --no-progress
	Views  map[*cobra.Command]*View // by command

	// A nested App runs a command inside another command: see Connection.Nested. The outer command may set these.

	// StreamETag makes `stream edit` and `stream undelete` fail unless the stream has this ETag. Empty accepts any.
	StreamETag string
	// Shorten returns the part of a record that `sub` keeps and prints. Nil keeps the entire record.
	Shorten func(client.Record) client.Record

	outer *Connection // the connection of the outer command; nil unless the App is nested
	agent string      // the client name that a nested App gives to the nodes

	refreshing sync.Mutex // held while a Login trades its refresh token; taken after the lock of its file
}
