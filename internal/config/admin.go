package config

import (
	"context"

	"github.com/tidewire/tidewire/broker"
)

// Admin returns the source in the form that the admin API needs.
func (s *Source) Admin() broker.Settings { return forAdmin{s} }

// forAdmin adapts a Source to broker.Settings.
type forAdmin struct{ source *Source }

// Settings implements broker.Settings.
func (a forAdmin) Settings() (all []broker.Setting) {
	for _, v := range a.source.Settings() {
		all = append(all, broker.Setting{
			Key:        v.Key,
			Value:      v.Value,
			Origin:     v.Origin,
			Default:    v.DefaultText(),
			Doc:        v.doc(),
			Reloadable: v.Reloadable,
			Secret:     v.Secret,
		})
	}
	return all
}

// Reload implements broker.Settings.
func (a forAdmin) Reload(ctx context.Context) (changed, needRestart []string, err error) {
	done, err := a.source.Reload(ctx)
	for _, c := range done.Changed {
		changed = append(changed, c.Key)
	}
	for _, c := range done.Restart {
		needRestart = append(needRestart, c.Key)
	}
	return changed, needRestart, err
}
