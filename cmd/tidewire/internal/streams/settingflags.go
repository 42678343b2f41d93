package streams

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/catalog/streamsettings"
	"github.com/tidewire/tidewire/internal/config"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// settingFlags are the flags of stream create or stream edit for the table of settings.
type settingFlags []*settingFlag

// addSettingFlags adds a flag to c for each stream setting that has a help text. create is true for stream create, and
// false for stream edit.
func addSettingFlags(c *cobra.Command, create bool) (all settingFlags) {
	for _, s := range streamsettings.All {
		f := &settingFlag{Setting: s, create: create}
		help := cmp.Or(s.EditHelp, s.Help)
		if create {
			f.value = s.Default
			help = s.Help
		}
		if help == "" {
			continue
		}
		flag := c.Flags().VarPF(f, s.Flag(), "", help)
		if s.Unit == streamsettings.Switch {
			flag.NoOptDefVal = "true"
		}
		all = append(all, f)
	}
	return all
}

// of returns the flag of the setting with this key.
func (all settingFlags) of(key string) *settingFlag {
	return all[slices.IndexFunc(all, func(f *settingFlag) bool { return f.Key == key })]
}

// applyTo sets in st what the user has given, and returns the update mask for that.
func (all settingFlags) applyTo(st *adminv1.Stream) (paths []string) {
	for _, f := range all {
		if f.given {
			f.Setting.Set(st, f.value)
			paths = cli.Union(paths, []string{f.Mask()})
		}
	}
	return paths
}

// settingFlag is the pflag.Value of one setting. config.TypeFlags brings numbers and switches into their plain form.
type settingFlag struct {
	streamsettings.Setting
	create bool
	given  bool
	value  uint64
}

func (f *settingFlag) String() string { return strconv.FormatUint(f.value, 10) }

func (f *settingFlag) Type() string {
	switch {
	case f.Unit == streamsettings.Duration:
		return "DURATION"
	case f.Unit == streamsettings.Bytes:
		return "BYTES"
	case f.Unit == streamsettings.Switch:
		return "bool"
	case f.Key == "max_records": // not a plain number, because it may be none
		return "COUNT"
	case f.create && f.Most > 0:
		return "int"
	}
	return "uint64"
}

func (f *settingFlag) Set(text string) (err error) {
	f.value = 0
	f.given = true
	if text == "none" && (f.Unit == streamsettings.Bytes || f.Key == "max_records") {
		return nil
	}
	switch f.Unit {
	case streamsettings.Count:
		f.value, err = config.ParseCount(text)
	case streamsettings.Bytes:
		f.value, err = f.CheckBytes(config.ParseBytes(text))
	case streamsettings.Duration:
		f.value, err = f.parseDuration(text)
	case streamsettings.Switch:
		if text == "true" {
			f.value = 1
		}
	}
	return err
}

func (f *settingFlag) parseDuration(text string) (uint64, error) {
	// In stream create, --max-age 0 could also mean "keep nothing", so it is refused.
	if (text == "none" || text == "0") && !(f.create && f.Native) {
		return 0, nil
	}
	var age cli.Age
	err := age.Set(text)
	if n := uint64(age); err == nil && f.Most > 0 && (n < f.Least || n > f.Most) {
		err = fmt.Errorf("it is not %s to %s", config.DurationText(time.Duration(f.Least)),
			config.DurationText(time.Duration(f.Most)))
	}
	return uint64(age), err
}
