package raft

import "testing"

// A group with steady entries sends no heartbeats and keeps its leader. A partitioned leader still steps down.
func TestEntriesStandInForHeartbeats(t *testing.T) {
	watchTrio(t, nil, func(t *testing.T, w *watchedTrio) {
		const fresh, records = watchedTimeout / skipsPerLease, 6 * skipsPerLease
		w.count()
		for range records {
			pass(fresh / 2)
			w.publish("1.1")
		}
		if got := w.count(); got["2.1"].answered != records || got["3.1"].answered != records {
			t.Errorf("the requests for %d records are %+v", records, got)
		}
		w.silence("1.1")
		pass(watchedTimeout + 2*fresh)
		if w.replicas["1.1"].Group().IsLeader() {
			t.Error("the partitioned replica still leads")
		}
	})
}
