package native

import (
	"bytes"
	"context"

	"github.com/tidewire/tidewire/proto/wire"
)

// knowsSources reports whether the client speaks wire.VersionSources.
func (s *session) knowsSources() bool { return s.version >= wire.VersionSources }

// importRequest serves IMPORT.
func (s *session) importRequest(corr uint32, m *wire.Import) error {
	if _, err := s.caller.Find(m.Stream, m.Partition); err != nil { // so that a catalog that lags catches up
		return err
	}
	m.Digest = bytes.Clone(m.Digest)
	var answer wire.Imported
	return s.runOffLoop(corr, func(ctx context.Context) (err error) {
		answer, err = s.callerOffLoop().Import(ctx, m)
		return err
	}, func() { s.out = answer.AppendTo(s.output(), corr) })
}
