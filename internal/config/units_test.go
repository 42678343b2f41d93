package config

import (
	"math"
	"strings"
	"testing"
	"time"

	"github.com/spf13/pflag"
)

func TestParseCount(t *testing.T) {
	for s, want := range map[string]uint64{
		"0": 0, "5": 5, " 5\r": 5, "+5": 5, "0100": 100, "010": 10, "08": 8,
		"1_000": 1000, "1_0": 10, "1,000,000": 1e6, "1.000.000": 1e6, "1 000": 1000, "12'345": 12345, "12’345’678": 12345678, "1\u202f000": 1000,
		"0x10": 16, "0o10": 8, "1e6": 1e6, "5.0": 5, "18446744073709551615": math.MaxUint64,
	} {
		if got, err := ParseCount(s); err != nil || got != want {
			t.Errorf("%q: %d, %v; want %d", s, got, err, want)
		}
	}
	for s, why := range map[string]string{
		"500.000": `"500.000" may mean 500000 or 500: write it without the point`,
		"1,000":   `"1,000" may mean 1000 or 1: write it without the comma`,
		"1.5":     "is not a whole number",
		"1,5":     "write a fraction with a point",
		"-1":      "is not a whole number", "": "is not a whole number", "many": "is not a whole number", "10 00": "is not a whole number", "NaN": "is not a whole number",
		"18446744073709551616": "is too large", "1e30": "is too large",
		`"5"`: "has quotes as part of the value",
	} {
		if got, err := ParseCount(s); err == nil || !strings.Contains(err.Error(), why) {
			t.Errorf("%q: %d, %v; want %q", s, got, err, why)
		}
	}
}

func TestParseBytes(t *testing.T) {
	for s, want := range map[string]uint64{
		"0": 0, "4096": 4096, "0100": 100, "100b": 100, "100 bytes": 100, "1_000": 1000, "1.000.000": 1e6, "1e9": 1e9, "500000000.0": 5e8,
		"64KiB": 64 << 10, "64Ki": 64 << 10, "64k": 64000, "10G": 10e9, "10 GB": 10e9, "10\u00a0gb": 10e9, "500MB": 500e6, "2TiB": 2 << 40, "1PB": 1e15,
		"1.5GiB": 3 << 29, "107374182.4": 107374182, "0.5k": 500, "2.25GB": 2250000000, "500.000MB": 500e6, "1_000MB": 1e9, "1.000.000 KB": 1e9,
	} {
		if got, err := ParseBytes(s); err != nil || got != want {
			t.Errorf("%q: %d, %v; want %d", s, got, err, want)
		}
	}
	for s, why := range map[string]string{
		"500.000": `"500.000" may mean 500000 or 500: write it without the point`,
		"1,500GB": `"1,500" may mean 1500 or 1.5: write it without the comma`,
		"1,5GB":   "write a fraction with a point",
		"1.5":     "write it without a fraction, or with a unit, such as 1.5GiB",
		"0.0001k": "is not a number of bytes",
		"":        "is not a number of bytes", "lots": "is not a number of bytes", "1GB2": "is not a number of bytes", "5 km": "is not a number of bytes", "-1": "is not a number of bytes",
		"0x1b": "is not a number of bytes", "20000000TB": "is not a number of bytes", "NaN": "is not a number of bytes", "infb": "is not a number of bytes",
	} {
		if got, err := ParseBytes(s); err == nil || !strings.Contains(err.Error(), why) {
			t.Errorf("%q: %d, %v; want %q", s, got, err, why)
		}
	}
}

func TestParseDuration(t *testing.T) {
	const day = 24 * time.Hour
	for s, want := range map[string]time.Duration{
		"0": 0, "0d": 0, "30s": 30 * time.Second, "1h30m": 90 * time.Minute, "36h": 36 * time.Hour, " 36H\r": 36 * time.Hour, "1.5h": 90 * time.Minute,
		"7d": 7 * day, "7 d": 7 * day, "7D": 7 * day, "2w": 14 * day, "1d12h": 36 * time.Hour, "1 day 12 hours": 36 * time.Hour, "30 days": 30 * day,
		"1.5d": 36 * time.Hour, ".5d": 12 * time.Hour, "365d1s": 365*day + time.Second, "-10m": -10 * time.Minute, "+1d": day, "1_000d": 1000 * day, "-1d": -day, "90 min": 90 * time.Minute, "250 ms": 250 * time.Millisecond,
	} {
		if got, err := ParseDuration(s); err != nil || got != want {
			t.Errorf("%q: %v, %v; want %v", s, got, err, want)
		}
	}
	for s, why := range map[string]string{
		"30": `"30" has no unit: give 30s, 10m, 36h, 7d or 2w`,
		"6M": "may be in months or years", "6 months": "may be in months or years", "1y": "may be in months or years",
		"1,5h": "write a fraction with a point",
		"":     "is not a duration", "d": "is not a duration", "NaNd": "is not a duration", "soon": "is not a duration", "1d2": "is not a duration", "1.2.3d": "is not a duration", "5 km": "is not a duration",
		"1e300d": "is too long", "110000d": "is too long",
	} {
		if got, err := ParseDuration(s); err == nil || !strings.Contains(err.Error(), why) {
			t.Errorf("%q: %v, %v; want %q", s, got, err, why)
		}
	}
}

func TestParseText(t *testing.T) {
	if got, err := ParsePath(" /srv/data\r"); err != nil || got != "/srv/data" {
		t.Errorf("%q, %v", got, err)
	}
	for s, why := range map[string]string{
		`"/srv/data"`: `has quotes as part of the value, because no shell removed them: write it without quotes, or ./"/srv/data" if that is its real name`,
		"~/data":      "begins with ~, which only a shell replaces with the home directory: write the whole path, or ./~/data if that is its real name",
		"/srv\r/data": "has a control character in it: remove that character",
	} {
		if got, err := ParsePath(s); err == nil || !strings.HasSuffix(err.Error(), why) {
			t.Errorf("%q: %q, %v; want %q", s, got, err, why)
		}
	}
}

// Flags of any type are read as settings are.
func TestTypeFlags(t *testing.T) {
	fs := pflag.NewFlagSet("", pflag.ContinueOnError)
	records, partitions, wait, rate, quiet, name := fs.Uint64("records", 7, ""), fs.Int("partitions", 1, ""), fs.Duration("wait", 0, ""), fs.Float64("rate", 0, ""), fs.Bool("quiet", false, ""), fs.String("name", "", "")
	TypeFlags(fs)
	TypeFlags(fs) // once is enough
	if err := fs.Parse([]string{"--records=", "--partitions=010", "--wait=1 day", "--rate=1_000.5", "--quiet=yes", "--name= 010 "}); err != nil {
		t.Fatal(err)
	}
	UnsetEmpty(fs)
	if *records != 7 || *partitions != 10 || *wait != 24*time.Hour || *rate != 1000.5 || !*quiet || *name != " 010 " {
		t.Errorf("records %d, partitions %d, wait %v, rate %v, quiet %v, name %q", *records, *partitions, *wait, *rate, *quiet, *name)
	}
	if fs.Changed("records") || !fs.Changed("partitions") {
		t.Error("a flag without a value is set, or one with a value is not")
	}
	for _, bad := range []string{"--records=500.000", "--partitions=18446744073709551615", "--wait=30", "--rate=1,5", "--quiet=maybe"} {
		if err := fs.Parse([]string{bad}); err == nil {
			t.Errorf("%s is accepted", bad)
		}
	}
}

func TestByteSpellings(t *testing.T) {
	for s, want := range map[string]uint64{
		"0": 0, "4096": 4096, "4096B": 4096, "64KiB": 64 << 10, "64Ki": 64 << 10, "64kib": 64 << 10, "64KB": 64000, "64k": 64000,
		"1.5MiB": 3 << 19, "10GiB": 10 << 30, "10 GB": 10e9, "2TiB": 2 << 40,
	} {
		if got, err := ParseBytes(s); err != nil || got != want {
			t.Errorf("%q: %d, %v; want %d", s, got, err, want)
		}
	}
	for _, s := range []string{"", "-1", "lots", "KiB", "5bib", "5mm", "5i", "1e30", "99999999TiB", "0x10", "NaN"} {
		if got, err := ParseBytes(s); err == nil {
			t.Errorf("%q is taken for %d", s, got)
		}
	}
}

func TestAgeSpellings(t *testing.T) {
	for s, want := range map[string]time.Duration{"90s": 90 * time.Second, "36h": 36 * time.Hour, "7d": 7 * 24 * time.Hour, "1.5d": 36 * time.Hour, "2w": 14 * 24 * time.Hour} {
		if got, err := ParseDuration(s); err != nil || got != want {
			t.Errorf("%q: %v, %v; want %v", s, got, err, want)
		}
	}
}
