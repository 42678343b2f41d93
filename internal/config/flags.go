package config

import (
	"errors"
	"strconv"
	"strings"

	"github.com/spf13/pflag"
)

// settingFlag is the flag of a setting, and only keeps its text. Load parses the text together with the file and the
// environment, so that it can report all mistakes at once.
type settingFlag struct {
	setting *Setting
	text    string
}

func (g *settingFlag) String() string { return g.text }
func (g *settingFlag) Set(s string) error {
	g.text = s
	return nil
}

func (g *settingFlag) Type() string {
	return map[Kind]string{
		Text:     "TEXT",
		Bool:     "bool",
		Count:    "COUNT",
		Bytes:    "BYTES",
		Duration: "DURATION",
		Ratio:    "RATIO",
		List:     "LIST",
	}[g.setting.Kind]
}

// AddFlags adds a flag to fs for each setting, except those in except. Secrets have no flag, because every user of a
// machine can read the arguments of a process. own has the defaults of the command that differ from the general ones.
func AddFlags(fs *pflag.FlagSet, own map[string]string, except ...string) {
	skip := " " + strings.Join(except, " ") + " "
	for i := range table {
		s := &table[i]
		if s.Secret || strings.Contains(skip, " "+s.Key+" ") {
			continue
		}
		first, _, _ := strings.Cut(s.Doc, ". ")
		f := fs.VarPF(&settingFlag{setting: s}, s.Flag(), "", first)
		f.DefValue = s.DefaultText()
		if v, ok := own[s.Key]; ok {
			f.DefValue = v
		}
		if s.Kind == Bool {
			f.NoOptDefVal = "true"
		}
	}
}

// Flags returns the settings that the command line gives.
func Flags(fs *pflag.FlagSet) (said []Given) {
	fs.Visit(func(f *pflag.Flag) {
		if g, ok := f.Value.(*settingFlag); ok {
			said = append(said, Given{Key: g.setting.Key, Value: g.text, Origin: "--" + f.Name})
		}
	})
	return said
}

// typedFlag is a flag that reads its text with the same rules as a setting.
type typedFlag struct {
	pflag.Value
	empty bool // the flag was given an empty value
}

func (t *typedFlag) Set(s string) error {
	t.empty = strings.TrimSpace(s) == ""
	if t.empty {
		return nil
	}
	text := s
	switch t.Type() {
	case "int", "int64", "uint64":
		n, err := ParseCount(s)
		if err != nil {
			return err
		}
		text = strconv.FormatUint(n, 10)
	case "float64":
		n, err := ParseNumber(s)
		if err != nil {
			return err
		}
		text = strconv.FormatFloat(n, 'g', -1, 64)
	case "duration":
		d, err := ParseDuration(s)
		if err != nil {
			return err
		}
		text = d.String()
	case "bool":
		b, ok := ParseBool(s)
		if !ok {
			return &ValueError{Text: s, Why: "is not true or false"}
		}
		text = strconv.FormatBool(b)
	}
	if err := t.Value.Set(text); err != nil {
		if errors.Is(err, strconv.ErrRange) {
			return &ValueError{Text: s, Why: "is too large"}
		}
		return err
	}
	return nil
}

// TypeFlags makes the numbers, durations and switches among the flags of fs follow the same rules as settings. It does
// not change text flags.
func TypeFlags(fs *pflag.FlagSet) {
	fs.VisitAll(func(f *pflag.Flag) {
		switch f.Value.(type) {
		case *settingFlag, *typedFlag:
			return
		}
		switch f.Value.Type() {
		case "int", "int64", "uint64", "float64", "duration", "bool", "BYTES", "COUNT", "DURATION":
			f.Value = &typedFlag{Value: f.Value}
			if f.DefValue == "0s" {
				f.DefValue = "0" // pflag hides this default for a type that it does not know, but would show "0s"
			}
		}
	})
}

// UnsetEmpty treats flags with an empty value as if they were not given.
func UnsetEmpty(fs *pflag.FlagSet) {
	fs.VisitAll(func(f *pflag.Flag) {
		if t, ok := f.Value.(*typedFlag); ok && t.empty {
			f.Changed = false
		}
	})
}
