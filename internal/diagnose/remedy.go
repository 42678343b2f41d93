package diagnose

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tidewire/tidewire/internal/text/prose"
)

// Remedy is one thing that helps against a finding.
type Remedy struct {
	Text    string `json:"text" doc:"what to do"`
	Command string `json:"command,omitempty" doc:"a command that does it; words in capitals stand for values that you choose"`
}

// operand is a name or subject in a command, other than the value of a flag. Users choose it, so it can begin with a dash.
type operand string

// Advice returns a remedy. args are those of a tidewire command, if there is one for it: its words, operands and flags, in
// this order. Each call with a command needs a script that shows it; see TestScriptsHaveAllAdvice in cmd/tidewire.
func Advice(text string, args ...any) Remedy {
	r := Remedy{Text: prose.Printable(text)}
	if len(args) > 0 {
		r.Command = "tidewire"
		for _, arg := range withSafeOperands(args) {
			r.Command += " " + prose.QuoteArg(fmt.Sprint(arg))
		}
	}
	return r
}

// withSafeOperands moves the operands after the flags and "--", if one of them looks like a flag.
func withSafeOperands(args []any) []any {
	dashed := func(arg any) bool { return strings.HasPrefix(fmt.Sprint(arg), "-") }
	first := slices.IndexFunc(args, dashed)
	if first < 0 || !isOperand(args[first]) {
		return args
	}
	flags := slices.IndexFunc(args, func(arg any) bool { return dashed(arg) && !isOperand(arg) })
	if flags < 0 {
		flags = len(args)
	}
	return slices.Concat(args[:first], args[flags:], []any{"--"}, args[first:flags])
}

func isOperand(arg any) bool {
	_, is := arg.(operand)
	return is
}

// AddFlags adds flags to the commands that ask a cluster. Otherwise a command that the user copies could change another
// cluster.
func (all Findings) AddFlags(flags [][2]string) {
	for i := range all {
		for j := range all[i].Do {
			all[i].Do[j].addFlags(flags)
		}
	}
}

func (r *Remedy) addFlags(flags [][2]string) {
	if r.Command == "" || strings.HasPrefix(r.Command, "tidewire explain ") {
		return
	}
	command, operands, dashed := strings.Cut(r.Command, " -- ")
	for _, flag := range flags {
		if !strings.Contains(command, " "+flag[0]+" ") {
			command += " " + flag[0] + " " + flag[1]
		}
	}
	if dashed {
		command += " -- " + operands
	}
	r.Command = command
}
