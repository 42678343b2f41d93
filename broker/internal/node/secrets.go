package node

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/tidewire/tidewire/broker/internal/access"
	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/disk"
	"github.com/tidewire/tidewire/internal/text/explain"
)

// checkSecrets refuses a new node whose secret is an unexpanded placeholder. An existing node only warns, because the
// other nodes of its cluster have the same secret.
func (n *Node) checkSecrets() error {
	for _, found := range access.Placeholders(n.Config()) {
		_, err := os.Stat(filepath.Join(n.Config().DataDir, disk.IdentityFile))
		isNewNode := errors.Is(err, fs.ErrNotExist)
		if isNewNode {
			return &env.ClusterError{Id: explain.ClusterSecret, Err: errors.New(found.Reason)}
		}
		n.Log.Warn(found.Reason)
	}
	return nil
}
