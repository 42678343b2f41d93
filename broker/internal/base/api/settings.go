package api

import "context"

// Settings is the configuration with which a node was started.
type Settings interface {
	// Settings returns every setting, by key.
	Settings() []Setting
	// Reload reads the configuration again, and applies the changes that need no restart. It returns the keys that
	// changed, and those that wait for a restart. After an error, which says what is wrong, nothing has changed.
	Reload(ctx context.Context) (changed, needRestart []string, err error)
}

// Setting is one setting; see the message of that name in proto/admin/v1.
type Setting struct {
	Key, Value, Origin, Default, Doc string
	Reloadable, Secret               bool
}
