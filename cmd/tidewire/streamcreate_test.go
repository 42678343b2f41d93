package main

import (
	"strings"
	"testing"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/clitest"
)

// The admin API creates a stream with an id window, and the native protocol one without. Both treat the other flags alike.
func TestCreationTreatsFlagsAlike(t *testing.T) {
	t.Parallel()
	c := newCLI(t, clitest.StartNode(t, t.TempDir(), false))
	for name, more := range map[string]string{"native": "", "admin": " --id-window 1h"} {
		create := "stream create " + name + more
		c.fails(1, strings.Fields(create+" --partitions 4294967297"), "TW-1028", "partitions must be 0 to 4096")
		c.fails(1, strings.Fields(create+" --replicas 5"), "give fewer --replicas")
		c.says(create+" --max-age 1ns --json", `"max_age_s": 0.001`)
		c.says(create+" --max-age 1ns", "already exists")
		c.says("stream create long"+name+more+" --max-age 2562047h47m16.854775807s", "captures")
	}
}

func TestCreationChangesNoExistingStream(t *testing.T) {
	t.Parallel()
	c := newCLI(t, clitest.StartNode(t, t.TempDir(), false))
	c.each("stream create set --id-window 1h --max-publish-rate 10MiB --max-record-bytes 2MiB", "stream create plain", "kv create bucket",
		"kv create large --max-record-bytes 2MiB", "stream create limited --max-bytes 10GiB")
	before := c.ok("export")
	for command, says := range map[string]string{
		"stream create set --id-window 5m":                        "it has --id-window 1h, not 5m",
		"stream create set --id-window 1h --max-publish-rate 0":   "it has --max-publish-rate 10MiB, not none",
		"stream create plain --max-publish-rate 1KiB":             "it has --max-publish-rate none, not 1KiB",
		"stream create plain --tier-after 7d --tier-bytes 1GiB":   "it has --tier-after none, not 7d; it has --tier-bytes none, not 1GiB",
		"kv create large --max-record-bytes 0":                    "it has --max-record-bytes 2MiB, not 1MiB",
		"stream create limited --max-bytes 10740000000":           "it has --max-bytes 10GiB, not 10740000000",
		"stream create limited --max-bytes 10737418239":           "it has --max-bytes 10GiB, not 10737418239",
		"stream create limited --max-bytes 5GiB --max-records 7":  "it has --max-bytes 10GiB, not 5GiB; it has --max-records none, not 7\n",
		"stream create limited --max-bytes 10GiB --max-records 7": "configuration: it has --max-records none, not 7\n",
		"stream create limited --max-bytes 5GiB --keep-latest 1":  "not 5GiB; it keeps all records of each key, not the newest record of each key\n",
		"stream create set --id-window 2h --partitions 2":         "it has --partitions 1, not 2; it has --id-window 1h, not 2h\n",
		"stream create plain --subject plain":                     "it captures plain and plain.>, not plain\n",
		"stream create bucket":                                    "it keeps the newest record of each key, not all records of each key\n",
		"kv create bucket --history 3":                            "it keeps the newest record of each key, not the newest 3 records of each key\n",
		"kv create bucket --max-record-bytes 64KiB":               "it has --max-record-bytes 1MiB, not 64KiB",
	} {
		c.fails(1, strings.Fields(command), "TW-1021", says)
	}
	c.says("stream create set --id-window 60m", "already exists", "10.0 MiB a second")
	c.says("stream create plain --id-window 2m --max-record-bytes 1MiB --max-publish-rate 0", "already exists")
	c.says("stream create set", "already exists")
	c.says("stream create plain --subject plain.> --subject plain", "already exists")
	if after := c.ok("export"); after != before {
		t.Errorf("the streams were\n%s\nand are\n%s", before, after)
	}
}

func TestExportOfFractionalIDWindowApplies(t *testing.T) {
	t.Parallel()
	c := newCLI(t, clitest.StartNode(t, t.TempDir(), false))
	c.says("stream create a --id-window 3m0.0004s", "3m0.0004s")
	c.typing(c.ok("export")).says("apply -f - --dry-run", "nothing to change")
}
