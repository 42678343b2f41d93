package disk

import (
	"errors"
	"fmt"
	"io/fs"

	"github.com/tidewire/tidewire/internal/auth/issuers"
)

// keysFile, followed by the prefix of an OIDC issuer, names the file with that issuer's public keys. The file holds an
// issuers.Known, encoded by seal.
const keysFile = "keys."

// ReadKeys implements issuers.Store.
func (d *Dir) ReadKeys(prefix string) (*issuers.Known, error) {
	b, err := readAll(d.Fs, keysFile+prefix)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	known, ok := unseal[*issuers.Known](b)
	if !ok {
		return nil, fmt.Errorf("%s is corrupt", d.Path(keysFile+prefix))
	}
	return known, nil
}

// WriteKeys implements issuers.Store.
func (d *Dir) WriteKeys(prefix string, known *issuers.Known) error {
	return d.Replace(keysFile+prefix, seal(known))
}
