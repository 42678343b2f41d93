package mirror

import (
	"context"
	"encoding/json"
	"strings"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/interop/importnames"
	"github.com/tidewire/tidewire/internal/text/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// This file removes the old names of renamed objects from the copy of a NATS object store. A NATS client renames an
// object by publishing its metadata under a new subject, and purging the old subject. A mirror does not copy the
// purge. Both names then refer to the same chunks, and deleting the old name would destroy the object.

// objectName is the newest metadata record under one subject of an object store.
type objectName struct {
	Name   string `json:"name"`
	Chunks string `json:"nuid"`
	offset uint64
}

// removeOldNames erases each object name at the target whose chunks have a newer name. It does not contact the
// source.
func (m *Mirror) removeOldNames(ctx context.Context) error {
	bucket, isStore := strings.CutPrefix(importnames.NATSName(m.Name, m.targetStream.NatsSettings), "OBJ_")
	filter := "$O." + bucket + ".M.>"
	if !isStore || m.targetStream.Partitions != 1 || !mayHave(m.targetStream, filter) {
		return nil
	}
	names, newest, err := m.objectNames(ctx, filter)
	if err != nil {
		return err
	}
	for subject, n := range names {
		if n.Chunks == "" || newest[n.Chunks] == n.offset {
			continue
		}
		_, err := m.streams().EraseRecords(ctx, &adminv1.EraseRecordsRequest{
			Name:    m.Name,
			Subject: subject,
			Before:  &adminv1.EraseRecordsRequest_Offset{Offset: n.offset + 1},
		})
		if err != nil {
			return err
		}
		m.note("renamed "+subject, "the source has renamed the object %s, so that name is removed", prose.Printable(n.Name))
	}
	return nil
}

// objectNames reads the metadata records of the target. names has the newest record of each subject. newest maps
// the id of an object's chunks to the offset of the newest record that refers to them.
func (m *Mirror) objectNames(
	ctx context.Context, filter string,
) (names map[string]objectName, newest map[string]uint64, err error) {
	names = make(map[string]objectName)
	newest = make(map[string]uint64)
	from := client.FromFirst()
	for {
		fetchCtx, cancel := context.WithTimeout(ctx, requestTime)
		got, err := m.Target.Client.Fetch(fetchCtx, m.Name, 0, from, client.Matching(filter), client.Linearizable())
		cancel()
		if err != nil {
			return nil, nil, err
		}
		for _, r := range got.Records {
			n := objectName{offset: r.Offset}
			_ = json.Unmarshal(r.Value, &n) // any other record names no chunks, and stays
			names[r.Subject] = n
			newest[n.Chunks] = r.Offset
		}
		if got.Next >= got.HighWatermark {
			return names, newest, nil
		}
		from = client.FromOffset(got.Next)
	}
}
