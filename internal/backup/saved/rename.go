package saved

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/tidewire/tidewire/internal/consumers"
	"github.com/tidewire/tidewire/internal/interop/importnames"
	"github.com/tidewire/tidewire/proto/wire"
)

// Renaming describes a stream that is restored under another name, which changes its subjects too. With From
// "orders" and To "copy", orders.eu becomes copy.eu. If some subject of the stream does not begin with "orders",
// the new name is prepended to all of them, and orders.eu becomes copy.orders.eu.
type Renaming struct {
	From, To string
	Subjects []string // filters that cover every subject of the stream's records in the backup
}

// replaced returns the tokens at the start of each subject that the new name replaces. That is the old name if all
// subjects begin with it, and otherwise nothing.
func (r Renaming) replaced() string {
	for _, s := range r.Subjects {
		if s != r.From && !strings.HasPrefix(s, r.From+".") {
			return ""
		}
	}
	return r.From
}

// Subject returns the new form of a subject of the stream, or of one of Subjects.
func (r Renaming) Subject(s string) string {
	if r.replaced() == "" {
		return r.To + "." + s
	}
	return r.To + strings.TrimPrefix(s, r.From)
}

// filters returns filters that match the same records after the renaming. A filter that already does so stays.
func (r Renaming) filters(old []string) (all []string) {
	for _, f := range old {
		tails := tailsAfter(r.replaced(), f)
		if len(tails) > 0 && slices.Equal(tails, tailsAfter(r.To, f)) {
			all = append(all, f)
			continue
		}
		for _, tail := range tails {
			all = append(all, r.To+tail)
		}
	}
	if len(all) == 0 { // they match no record of the stream
		return old
	}
	return all
}

// tailsAfter returns what may follow prefix in a subject that matches filter. Each tail is empty, or a dot and a
// filter. For the prefix "a", the filter "*.b" gives ".b", the filter ">" gives "" and ".>", and "x.b" gives
// nothing.
func tailsAfter(prefix, filter string) []string {
	tokens := strings.Split(filter, ".")
	for want := range strings.SplitSeq(prefix, ".") {
		switch {
		case len(tokens) > 0 && tokens[0] == ">":
			return []string{"", ".>"}
		case want == "": // the prefix is empty
		case len(tokens) == 0 || (tokens[0] != want && tokens[0] != "*"):
			return nil
		default:
			tokens = tokens[1:]
		}
	}
	return []string{strings.Join(append([]string{""}, tokens...), ".")}
}

// ErrPushes means that a consumer cannot follow its stream to another name.
var ErrPushes = errors.New("it would push old records to the subscribers of the original stream")

// Rename rewrites the consumer's filters, dead-letter subject and NATS settings for the renamed stream. Errors:
// ErrPushes, consumers.ErrFormat.
func (c *Consumer) Rename(r Renaming) error {
	c.Group.Owner = "" // or the members of the group would need to read the copy too
	c.Config.Filters = r.filters(c.Config.Filters)
	dead := c.Config.DeadLetter
	if dead != "" && slices.ContainsFunc(r.Subjects, func(f string) bool { return wire.Match(f, dead) }) {
		c.Config.DeadLetter = r.Subject(dead)
	}
	if c.Note == "" {
		return nil
	}
	// The note of a NATS consumer is its NATS name, a space, and JSON with its settings.
	name, text, _ := strings.Cut(c.Note, " ")
	var note map[string]any
	decoder := json.NewDecoder(strings.NewReader(text))
	decoder.UseNumber()
	err := decoder.Decode(&note)
	config, ok := note["config"].(map[string]any)
	switch {
	case err != nil || !ok:
		return fmt.Errorf("%w: the settings of NATS consumer %q", consumers.ErrFormat, name)
	case config["deliver_subject"] != nil:
		return ErrPushes
	case config["filter_subject"] != nil && len(c.Config.Filters) == 1:
		config["filter_subject"] = c.Config.Filters[0]
	case config["filter_subject"] != nil || config["filter_subjects"] != nil:
		delete(config, "filter_subject")
		config["filter_subjects"] = c.Config.Filters
	}
	b, err := json.Marshal(note)
	c.Name = importnames.ConsumerName(r.To, name)
	c.Note = name + " " + string(b)
	return err
}
