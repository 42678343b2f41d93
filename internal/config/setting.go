package config

import (
	"math"
	"reflect"
	"strconv"
	"strings"
	"time"

	"github.com/tidewire/tidewire/broker"
)

// Kind is the type of a setting's value, in words.
type Kind string

// The kinds.
const (
	Text     Kind = "text"
	Bool     Kind = "true or false"
	Count    Kind = "number"
	Bytes    Kind = "bytes"
	Duration Kind = "duration"
	Ratio    Kind = "above 0 to 1"
	List     Kind = "list" // of issuers
)

// Config is the whole configuration of a node's process.
type Config struct {
	broker.Config
	LogLevel  string // debug, info, warn, error
	LogFormat string // text, json
}

// Setting describes one key. Its flag, environment variable, documentation and schema are derived from it.
type Setting struct {
	Key  string // section.name, in lower case
	Kind Kind
	// Min and Max bound a Count, Bytes or a Duration, the latter in nanoseconds. In the table, Max 0 means no bound.
	Min int64
	Max int64
	// OneOf lists the values that a Text may have. Empty: any value.
	OneOf []string
	// Path marks a Text that names a file or directory on this machine.
	Path bool
	// None allows the word none. For a Count or Bytes it stands for -1, which means no limit; for other kinds it is the
	// zero value.
	None bool
	// Doc describes the setting, without a final period. The first sentence is also the help of the flag.
	// A word in backquotes names the flag's value there, as in package flag.
	Doc string
	// Default describes a default that depends on the machine. Empty: the default is that of the zero Config.
	Default string
	// Example is the value in the example file. Only settings with Default have one.
	Example string
	// Reloadable settings change with SIGHUP; others need a restart.
	Reloadable bool
	// Secret values are never shown.
	Secret bool

	field func(*Config) any // returns a pointer to the field of Config that holds the value
}

// finish sets Reloadable from what package broker says about each field, and sets a missing Max.
func finish(settings []Setting) []Setting {
	for i := range settings {
		s := &settings[i]
		if name := s.brokerField(); name != "" {
			s.Reloadable = broker.Reloadable(name)
		}
		if s.Kind == Text || s.Kind == Bool || s.Kind == Ratio || s.Kind == List {
			continue
		}
		if s.Max == 0 {
			s.Max = math.MaxInt64
		}
	}
	return settings
}

// brokerField returns the name of the field of broker.Config that s sets, or "".
func (s *Setting) brokerField() string {
	var c Config
	address := reflect.ValueOf(s.field(&c)).Pointer()
	v := reflect.ValueOf(&c.Config).Elem()
	for i := range v.NumField() {
		if v.Field(i).Addr().Pointer() == address {
			return v.Type().Field(i).Name
		}
	}
	return ""
}

// Table returns every setting.
func Table() []Setting { return append([]Setting(nil), table...) }

// find returns the setting with a key, or nil.
func find(key string) *Setting {
	for i := range table {
		if table[i].Key == key {
			return &table[i]
		}
	}
	return nil
}

// Flag returns the name of the setting's flag, without dashes.
func (s *Setting) Flag() string { return strings.ReplaceAll(s.Key, ".", "-") }

// Env returns the name of the setting's environment variable.
func (s *Setting) Env() string {
	return "TIDEWIRE_" + strings.ToUpper(strings.NewReplacer(".", "_", "-", "_").Replace(s.Key))
}

// ownDefaults has the defaults of the settings that broker.Config does not have.
var ownDefaults = Config{LogLevel: "info", LogFormat: "text"}

// defaults returns the configuration of a node without any settings. A default that depends on the machine, or on another
// setting, stays zero: the node computes it.
func defaults() Config {
	c := ownDefaults
	c.Config = c.WithDefaults()
	for i := range table {
		if s := &table[i]; s.Default != "" {
			reflect.ValueOf(s.field(&c)).Elem().SetZero()
		}
	}
	return c
}

// DefaultText returns the default as help and documentation show it.
func (s *Setting) DefaultText() string {
	if s.Default != "" {
		return s.Default
	}
	c := defaults()
	return s.text(&c)
}

// text returns the value of s in c, in the form that Setting.set parses.
func (s *Setting) text(c *Config) string {
	switch p := s.field(c).(type) {
	case *string:
		return *p
	case *[]broker.Issuer:
		return issuersText(*p)
	case *float64:
		return strconv.FormatFloat(*p, 'g', -1, 64)
	case *bool:
		return strconv.FormatBool(*p)
	case *int:
		if s.None && *p == -1 {
			return "none"
		}
		return strconv.Itoa(*p)
	case *int64:
		if s.None && *p == -1 {
			return "none"
		}
		if s.Kind == Bytes {
			return BytesText(*p)
		}
		return strconv.FormatInt(*p, 10)
	case *time.Duration:
		if s.None && *p == 0 {
			return "none"
		}
		return DurationText(*p)
	}
	panic("config: text does not know the type of setting " + s.Key)
}

// number writes n with the unit of s.
func (s *Setting) number(n int64) string {
	switch s.Kind {
	case Bytes:
		return BytesText(n)
	case Duration:
		return DurationText(time.Duration(n))
	}
	return strconv.FormatInt(n, 10)
}

// Range describes the values that s may have, or returns "" if s may have any.
func (s *Setting) Range() string {
	switch s.Kind {
	case Text:
		return strings.Join(s.OneOf, ", ")
	case Bool, Ratio, List:
		return ""
	}
	if s.None {
		return s.number(s.Min) + " to " + s.number(s.Max) + ", or none"
	}
	return s.number(s.Min) + " to " + s.number(s.Max)
}
