package serve

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"strconv"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/config"
	"github.com/tidewire/tidewire/internal/record/recordjson"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

const configShowLong = `Show the settings that a node would have with this file, environment and flags. With --node,
show the settings of a running node. The command does not show secrets.`

// shownSetting is a setting as --json prints it.
type shownSetting struct {
	Key     string          `json:"key" doc:"name of the setting in a file"`
	Value   json.RawMessage `json:"value" doc:"true or false, a number, a list, or text; durations and bytes are text with a unit, as in a file"`
	Origin  string          `json:"origin,omitempty" doc:"with --origin: file and line, variable, flag or default"`
	Default json.RawMessage `json:"default" doc:"default value, or a description if the default depends on the machine"`
	Change  string          `json:"change" doc:"how a node applies a change: reload or restart"`

	value, byDefault string // as text
}

func configShowCommand(a *cli.App) *cobra.Command {
	var file string
	var origin, running bool
	var v *cli.View
	var cn *cli.Connection
	c := &cobra.Command{
		Use:     "show",
		Short:   "Show the settings of a node and where they come from",
		Long:    configShowLong,
		Example: "  tidewire config show --origin\n  tidewire config show --config tidewire.yaml --output yaml\n  tidewire config show --node --origin",
		Args:    cobra.NoArgs,
		RunE: func(c *cobra.Command, _ []string) error {
			var settings []shownSetting
			var err error
			if running {
				settings, err = settingsOfNode(c, cn)
			} else {
				settings, err = settingsHere(a, c, file)
			}
			if err != nil {
				return err
			}
			return showSettings(a, v, settings, origin)
		},
	}
	c.Flags().BoolVar(&origin, "origin", false,
		"show where each value comes from: file and line, variable, flag or default")
	c.Flags().BoolVar(&running, "node", false, "ask a running node, instead of reading the file, environment and flags")
	c.Flags().StringVar(&file, "config", "", "`FILE` of settings (default: TIDEWIRE_CONFIG, or none)")
	cn = a.Connection(c)
	v = a.View(c, []shownSetting{})
	settingFlags(a, c, nil, "certs") // connection has that flag
	c.Flags().Lookup("certs").Usage = "`DIR` with the node's certificates; with --node, the directory with yours"
	return c
}

// settingFlags adds a flag to c for each setting, except those in except. The shell completes flags that accept only a
// few words.
func settingFlags(a *cli.App, c *cobra.Command, own map[string]string, except ...string) {
	config.AddFlags(c.Flags(), own, except...)
	for _, s := range config.Table() {
		if len(s.OneOf) > 0 && c.Flags().Lookup(s.Flag()) != nil {
			a.CompleteFlag(c, s.Flag(), cobra.FixedCompletions(s.OneOf, cobra.ShellCompDirectiveNoFileComp))
		}
	}
}

// settingsHere returns the settings of a node started here with the flags of c.
func settingsHere(a *cli.App, c *cobra.Command, file string) (out []shownSetting, err error) {
	for _, flag := range []string{"server", "context", "timeout", "token-file", "ca"} {
		if c.Flags().Changed(flag) {
			return nil, cli.Usage(c, errors.New("--"+flag+" needs --node"))
		}
	}
	o := configOptions(a, c, file)
	if f := c.Flags().Lookup("certs"); f.Changed {
		o.Flags = append(o.Flags, config.Given{Key: "certs", Value: f.Value.String(), Origin: "--certs"})
	}
	o.Partial = true
	loaded, err := config.Load(o)
	if err != nil {
		return nil, wrongConfig(c, err)
	}
	warn(a, loaded)
	for _, s := range loaded.Settings() {
		out = append(out, newShownSetting(s.Key, s.Value, s.Origin, s.DefaultText(), s.Reloadable, s.Secret))
	}
	return out, nil
}

// settingsOfNode returns the settings of a running node.
func settingsOfNode(c *cobra.Command, cn *cli.Connection) (out []shownSetting, err error) {
	if given := config.Flags(c.Flags()); len(given) > 0 || c.Flags().Changed("config") {
		which := "--config"
		if len(given) > 0 {
			which = given[0].Origin
		}
		return nil, cli.Usage(c, errors.New("--node and "+which+" exclude each other: a running node has its own settings"))
	}
	err = cn.AdminCall(c.Context(), explain.NodeRequest, "the node's configuration cannot be shown",
		func(ctx context.Context, conn *grpc.ClientConn) error {
			got, err := adminv1.NewConfigServiceClient(conn).GetConfig(ctx, &adminv1.GetConfigRequest{})
			out = nil
			for _, s := range got.GetSettings() {
				out = append(out, newShownSetting(s.Key, s.Value, s.Origin, s.DefaultValue, s.Reloadable, s.Secret))
			}
			return err
		})
	return out, err
}

func newShownSetting(key, value, origin, byDefault string, reload, secret bool) shownSetting {
	if secret {
		value = "(not shown)"
	}
	s := shownSetting{
		Key:       key,
		Value:     typedJSON(key, value),
		Origin:    origin,
		Default:   typedJSON(key, byDefault),
		Change:    "restart",
		value:     value,
		byDefault: byDefault,
	}
	if reload {
		s.Change = "reload"
	}
	return s
}

// typedJSON returns a setting's value as JSON, with the type that the value has in a file. A default that is described
// in words is text.
func typedJSON(key, text string) json.RawMessage {
	for _, s := range config.Table() {
		if s.Key != key {
			continue
		}
		if list := cmp.Or(text, "[]"); s.Kind == config.List && json.Valid([]byte(list)) {
			return json.RawMessage(list)
		}
		_, err := strconv.ParseFloat(text, 64)
		isBool := s.Kind == config.Bool && (text == "true" || text == "false")
		isNumber := (s.Kind == config.Count || s.Kind == config.Ratio) && err == nil && json.Valid([]byte(text))
		if isBool || isNumber {
			return json.RawMessage(text)
		}
	}
	return recordjson.AppendString(nil, []byte(text))
}

func showSettings(a *cli.App, v *cli.View, settings []shownSetting, origin bool) error {
	var rows [][]string
	if v.Wide() {
		rows = append(rows, []string{"SETTING", "VALUE", "DEFAULT", "CHANGE BY", "ORIGIN"})
	}
	for i, s := range settings {
		row := []string{s.Key, prose.OrDash(s.value)}
		if v.Wide() {
			row = append(row, prose.OrDash(s.byDefault), s.Change)
		}
		if origin || v.Wide() {
			row = append(row, s.Origin)
		}
		rows = append(rows, row)
		if !origin {
			settings[i].Origin = ""
		}
	}
	return v.Print(settings, func() { a.Columns(rows, v.Wide()) })
}
