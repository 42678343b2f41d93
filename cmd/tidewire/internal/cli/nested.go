package cli

import (
	"io"
	"strings"
)

// targetFlags say which nodes a command talks to, and as which user.
var targetFlags = []string{"server", "context", "certs", "token-file", "ca"}

// Nested returns an App for one command that runs inside the command of cn. The nested command talks to the same
// nodes as the same user, with agent as its client name. It has no terminal and no input.
//
// Call Check first. After that, several goroutines may call Nested, but none may connect with cn itself.
func (cn *Connection) Nested(agent string, out, err io.Writer) *App {
	a := cn.App
	return &App{
		Version: a.Version,
		Commit:  a.Commit,
		Self:    a.Self,
		Getenv:  a.Getenv,
		Environ: a.Environ,
		In:      strings.NewReader(""),
		Out:     out,
		Err:     err,
		outer:   cn,
		agent:   agent,
	}
}

// inherit gives cn the flags and the context of outer. If outer has a token, cn shares it, because a token from a
// pipe can be read only once. Otherwise cn looks for credentials again, and so finds a later `tidewire login`.
func (cn *Connection) inherit(outer *Connection) {
	for _, name := range targetFlags {
		if f := outer.flags.Lookup(name); f.Changed {
			_ = cn.flags.Set(name, f.Value.String()) // any text is valid
		}
	}
	cn.Timeout = outer.Timeout
	cn.readEntry = outer.readEntry
	if outer.Proof.HasToken() {
		cn.Proof = outer.Proof
		cn.checked = true
	}
}
