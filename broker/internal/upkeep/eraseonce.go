package upkeep

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"slices"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/internal/catalog"
)

// eraseOnce carries out an erasure whose ID the client has chosen, so that a retry is idempotent. The catalog remembers
// at which offset the first request ended in each partition. A retry gets those offsets, and erases no newer records.
//
// An erasure may be needed to free full disks, so eraseOnce waits only briefly for the catalog.
func (jb *Jobs) eraseOnce(ctx context.Context, e api.Erase) (begun []api.Erasure, err error) {
	withTimeout := func(do func(context.Context) error) error {
		ctx, cancel := context.WithTimeout(ctx, peer.StatusTime)
		defer cancel()
		return do(ctx)
	}
	digest := digestOf(e)
	if !e.Check {
		_ = withTimeout(jb.Catalog.Confirm) // another node may have served the first request
	}
	ends, err := jb.Catalog.ReplayErasure(e.ID, digest)
	if err != nil {
		return nil, err
	}
	if ends != nil { // this is a retry
		for number, end := range ends {
			begun = append(begun, api.Erasure{ID: e.ID, Partition: number, Below: end, Complete: e.Count})
		}
		return begun, nil
	}
	begun, err = jb.erase(ctx, e)
	if slices.ContainsFunc(begun, func(one api.Erasure) bool { return one.Other }) {
		return nil, fmt.Errorf("%w: an erasure of other records has the id %q", catalog.ErrRequestReused, e.ID)
	}
	if err != nil || e.Check {
		return begun, err
	}
	ends = make(map[uint32]uint64)
	for _, one := range begun {
		ends[one.Partition] = one.Below
	}
	remember := func(ctx context.Context) error { return jb.Catalog.RememberErasure(ctx, e.ID, digest, ends) }
	if err := withTimeout(remember); err != nil {
		jb.Log.Warn("an erasure has begun, but the catalog may not remember its request",
			zap.String("id", e.ID), zap.Error(err))
	}
	return begun, nil
}

// digestOf returns a hash of the records that a request selects, to detect an ID that is reused for other records.
func digestOf(e api.Erase) string {
	e.Check, e.Count = false, false
	encoded, _ := json.Marshal(e) // it has only strings and integers
	sum := sha256.Sum256(encoded)
	return hex.EncodeToString(sum[:16])
}
