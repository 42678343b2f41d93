package inspect

import (
	"fmt"

	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
	"github.com/tidewire/tidewire/storage"
)

// IsCatalog reports whether l is the catalog's log, whose entries are commands, not records.
func IsCatalog(l *storage.Log) bool {
	_, partition := l.Identity()
	return partition == catalog.CatalogGroup
}

// EntryKind returns the name of an entry's Raft type. ofCatalog says that the entry is in the catalog's log.
func EntryKind(e *storage.Entry, ofCatalog bool) string {
	switch e.Type {
	case 0:
		if e.Records > 0 && !ofCatalog {
			return "records"
		}
		return "command"
	case 1:
		return "no-op"
	case 4:
		return "barrier"
	case 5:
		return "configuration"
	}
	return fmt.Sprintf("type %d", e.Type)
}

// EachBatch calls visit for each batch of an entry. Before that, it checks the CRC and the records of the batch, and
// that the entry describes the batch correctly. An error says what is wrong.
func EachBatch(e *storage.Entry, visit func(d raft.Descriptor, b *wire.Batch, raw []byte) error) error {
	descriptors, err := raft.Descriptors(*e)
	if err != nil {
		return err
	}
	rest := raft.Batches(*e)
	for d := range descriptors {
		b, err := wire.ParseBatch(rest)
		if err != nil {
			return fmt.Errorf("batch at offset %d: %w", d.Offset, err)
		}
		rest = rest[len(b.Bytes):]
		raw, err := checkBatch(&b)
		if err == nil && (b.Span != d.Count || d.Producer != 0 && b.Sequence != d.Sequence) {
			err = fmt.Errorf("it holds %d records from sequence %d, its entry tells %d from %d",
				b.Count, b.Sequence, d.Count, d.Sequence)
		}
		if err != nil {
			return fmt.Errorf("batch at offset %d: %w", d.Offset, err)
		}
		if err := visit(d, &b, raw); err != nil {
			return err
		}
	}
	if len(rest) > 0 {
		return fmt.Errorf("%d bytes follow the last batch", len(rest))
	}
	return nil
}

// checkBatch verifies the checksum and the records of a batch, and returns the uncompressed records.
func checkBatch(b *wire.Batch) (raw []byte, err error) {
	if err := b.Verify(); err != nil {
		return nil, err
	}
	raw, err = b.Raw(nil)
	if err != nil {
		return nil, err
	}
	return raw, b.Check(raw)
}
