package applyplan

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"

	"github.com/tidewire/tidewire/internal/auth"
)

// Text returns the file as YAML. Parse reads the same file from it.
func (f *File) Text() string {
	var b strings.Builder
	// section writes a heading. A section without entries gets empty, the YAML for an empty map or list.
	section := func(kind Kind, entries int, empty string) {
		if !f.Has[kind] {
			return
		}
		if b.Len() > 0 {
			b.WriteString("\n")
		}
		if entries > 0 {
			empty = ""
		}
		fmt.Fprintf(&b, "%ss:%s\n", kind, empty)
	}
	section(KindStream, len(f.Streams), " {}")
	for _, s := range f.Streams {
		writeEntry(&b, s.Name, s.fields())
	}
	section(KindConsumer, len(f.Consumers), " {}")
	for rest := f.Consumers; len(rest) > 0; { // adjacent consumers with the same name share an entry
		var all [][]field
		name := rest[0].Name
		for ; len(rest) > 0 && rest[0].Name == name; rest = rest[1:] {
			all = append(all, rest[0].fields())
		}
		writeEntry(&b, name, all...)
	}
	section(KindRule, len(f.Rules), " []")
	for _, r := range f.Rules {
		fmt.Fprintf(&b, "  - %s\n", quoteUnless(plainRule, RuleText(r)))
	}
	section(KindQuota, len(f.Quotas), " {}")
	for _, q := range f.Quotas {
		writeEntry(&b, q.Who, quotaFields(&q))
	}
	return b.String()
}

// writeEntry writes a name with its settings. Several things with one name become a list.
func writeEntry(b *strings.Builder, name string, all ...[]field) {
	fmt.Fprintf(b, "  %s:\n", quoteUnless(plainName, name))
	for _, fields := range all {
		if len(all) == 1 {
			writeFields(b, "    ", fields)
		} else {
			writeFields(b, "    - ", fields)
		}
	}
}

// writeFields writes the fields that have a value. indent begins the first line, and as many spaces begin the others.
func writeFields(b *strings.Builder, indent string, fields []field) {
	for _, f := range fields {
		var values []string
		for _, text := range f.texts() {
			if f.isUserText {
				text = quoteUnless(plainValue, text)
			}
			values = append(values, text)
		}
		switch {
		case len(values) == 0:
			continue
		case f.list && (len(values) > 1 || !f.bracketsOptional):
			fmt.Fprintf(b, "%s%s: [%s]\n", indent, f.key, strings.Join(values, ", "))
		default:
			fmt.Fprintf(b, "%s%s: %s\n", indent, f.key, values[0])
		}
		indent = strings.Repeat(" ", len(indent))
	}
}

// A text needs no quotes if it matches its plain pattern, and is no keyword. In YAML 1.1 and 1.2, every other
// number, date or special value begins with a character that is not a letter.
var (
	plainName  = regexp.MustCompile(`^[A-Za-z][\w.@/-]*$`)
	plainValue = regexp.MustCompile(`^[A-Za-z][\w.*>/-]*$`)
	plainRule  = regexp.MustCompile(`^[\w.*>@/, -]*$`)
	keyword    = regexp.MustCompile(`(?i)^(true|false|yes|no|on|off|y|n|null|e-?\d+)$`)
)

func quoteUnless(plain *regexp.Regexp, text string) string {
	if plain.MatchString(text) && !keyword.MatchString(text) {
		return text
	}
	return strconv.Quote(text)
}

// RuleText formats a rule as it is written in a file, such as "allow shop publish,read orders.>".
func RuleText(r auth.Rule) string {
	words := []string{string(r.Effect), r.Who, auth.JoinRights(r.Rights), r.Subject}
	if r.Effect == auth.Member {
		words = []string{string(r.Effect), r.Who, r.Role}
	}
	for i, w := range words {
		if unquote(w) != w {
			words[i] = "'" + w + "'"
		}
	}
	return strings.Join(words, " ")
}
