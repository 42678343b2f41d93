//go:build !race

package main

import (
	"strings"
	"testing"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/clitest"
	"github.com/tidewire/tidewire/internal/text/problem"
)

func TestCommonErrorsHaveFields(t *testing.T) {
	t.Parallel()
	c := newCLI(t, clitest.StartNode(t, t.TempDir(), false))
	c.ok("stream", "create", "pay")
	c.ok("pub", "pay", "x")
	c.ok("sub", "pay", "--as", "billing", "--count", "1")
	for command, field := range map[string]string{
		"stream show nope":                 `"stream": "nope"`,
		"stream rm nope --yes":             `"stream": "nope"`,
		"stream create pay --partitions 2": `"stream": "pay"`,
		"kv get nope a":                    `"stream": "nope"`,
		"consumer show nope":               `"consumer": "nope"`,
		"consumer pause nope":              `"consumer": "nope"`,
		"sub pay --queue billing":          `"consumer": "billing"`,
		"sub pay --partition 7":            `"partition": 7`,
		"pub pay x --partition 7":          `"partition": 7`,
		"sub nowhere.x --no-follow":        `"subject": "nowhere.x"`,
		"pub nowhere.x 1":                  `"subject": "nowhere.x"`,
	} {
		c.fails(problem.ExitError, strings.Fields(command+" --json"), field, `"transient": false`)
	}
}
