package main

import (
	"fmt"
	"regexp"
	"runtime"
	"runtime/debug"
	"strings"

	"github.com/spf13/cobra"
	"golang.org/x/mod/module"

	"github.com/tidewire/tidewire/broker"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/storage"
)

// commit is set by the linker (-X main.commit=…) to what git describe prints: a tag, and after it the commits since
// then. If it is empty, currentVersion uses the build information of Go.
var commit string

// versionInfo is the result of tidewire version, as --json prints it.
type versionInfo struct {
	Version  string `json:"version" doc:"version of this binary"`
	Commit   string `json:"commit" doc:"commit that the binary was built from"`
	Modified bool   `json:"modified" doc:"the source had changes that are not in the commit"`
	Go       string `json:"go" doc:"version of Go"`
	Platform string `json:"platform" doc:"operating system and processor"`
	Protocol int    `json:"protocol" doc:"highest version of the wire protocol"`
	Durable  bool   `json:"durable" doc:"false for a test build whose fsync does nothing"`
}

func currentVersion() versionInfo {
	v := versionInfo{
		Version:  broker.Version,
		Commit:   "unknown",
		Go:       runtime.Version(),
		Platform: runtime.GOOS + "/" + runtime.GOARCH,
		Protocol: wire.VersionSources,
		Durable:  storage.Durable,
	}
	if commit != "" {
		v.describedAs(commit)
	} else if info, ok := debug.ReadBuildInfo(); ok {
		v.builtFrom(info)
	}
	return v
}

// described is what git describe prints in a clone that has a tag for a version: v0.2.0, or v0.2.0-3-g8784dc5-dirty.
var described = regexp.MustCompile(`^v(\d+\.\d+\.\d+(?:-[a-z][0-9a-z.]*)?)(?:-(\d+)-(g[0-9a-f]+))?$`)

// describedAs fills in the commit and version from the output of git describe. A build of a later commit than the tag
// has the version 0.2.0+3.g8784dc5, which packages sort between 0.2.0 and 0.2.1.
func (v *versionInfo) describedAs(commit string) {
	v.Commit = commit
	clean, dirty := strings.CutSuffix(commit, "-dirty")
	m := described.FindStringSubmatch(clean)
	if m == nil {
		return
	}
	v.Version = m[1]
	var since []string
	if m[2] != "" {
		since = m[2:]
	}
	if dirty {
		since = append(since, "dirty")
	}
	if len(since) > 0 {
		v.Version += "+" + strings.Join(since, ".")
	}
}

// builtFrom fills in the commit and version from Go's build information. A build in a clone has the commit. A build with
// `go install …@VERSION` has the version, or a pseudo-version: the version before a commit, and the commit.
func (v *versionInfo) builtFrom(info *debug.BuildInfo) {
	built := strings.TrimSuffix(info.Main.Version, "+dirty")
	if module.IsPseudoVersion(built) {
		v.Commit, _ = module.PseudoVersionRev(built)
		if base, err := module.PseudoVersionBase(built); err == nil && base != "" {
			v.Version = strings.TrimPrefix(base, "v") + "+g" + v.Commit
		}
	} else if version, tagged := strings.CutPrefix(built, "v"); tagged {
		v.Version = version
		v.Commit = info.Main.Version
	}
	for _, s := range info.Settings {
		switch s.Key {
		case "vcs.revision":
			v.Commit = s.Value
		case "vcs.modified":
			v.Modified = s.Value == "true"
		}
	}
}

func (v versionInfo) String() string {
	commit := v.Commit
	if v.Modified {
		commit += " with changes"
	}
	s := fmt.Sprintf("tidewire %s\ncommit    %s\ngo        %s\nplatform  %s\nprotocol  %d\n",
		v.Version, commit, v.Go, v.Platform, v.Protocol)
	if !v.Durable {
		s += "A TEST BUILD (tidewire_nosync): fsync does nothing, data can be lost.\n"
	}
	return s
}

func versionCommand(a *cli.App) *cobra.Command {
	var show *cli.View
	c := &cobra.Command{
		Use:     "version",
		Short:   "Print the version",
		Example: "  tidewire version\n  tidewire version --json",
		Args:    cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			v := currentVersion()
			return show.Print(v, func() { fmt.Fprint(a.Out, v) })
		},
	}
	show = a.View(c, versionInfo{})
	return c
}
