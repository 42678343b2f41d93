package main

import (
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"
)

// sustainedLength is the duration of the cases in which retention deletes data. They must be long: with 100 partitions
// each gets 100 KB a second, so JetStream needs over 40 s to fill and delete its first block of 4 MiB.
var sustainedLength = length{serverWarmup: 20 * time.Second, warmup: 300 * time.Millisecond, measured: 30 * time.Second}

const (
	retainedSeconds = 3         // the measured stream keeps this many seconds of its load
	neighborBytes   = 512 << 20 // kept by the stream that takes batches at full speed
)

// sustained makes a steady load long, and gives its streams a size limit.
func sustained(s Spec) Spec {
	s.Sustained = true
	return s
}

// limits returns the retention limits in bytes for each partition: of the measured stream, and of the other streams.
// 0 means no limit.
func (s *Spec) limits() (measured, others uint64) {
	if !s.Sustained {
		return s.MaxBytes, 0
	}
	return uint64(retainedSeconds * int(s.Rate) * s.Size / max(1, s.Partitions)), neighborBytes
}

// lengthOf returns how long the load of spec warms up and is measured.
func (in *runner) lengthOf(spec Spec) length {
	if spec.Sustained && in.sustains {
		return sustainedLength
	}
	return in.length
}

// segmentFiles returns the files below dir that hold the records of streams, in Tidewire or JetStream.
func segmentFiles(dir string) (files []string) {
	_ = fs.WalkDir(os.DirFS(dir), ".", func(path string, _ fs.DirEntry, _ error) error { // files vanish meanwhile
		tidewire := strings.Contains(path, "/partitions/") && filepath.Ext(path) == ".seg"
		jetStream := strings.Contains(path, "/streams/") && filepath.Ext(path) == ".blk"
		if tidewire || jetStream {
			files = append(files, filepath.Join(dir, path))
		}
		return nil
	})
	return files
}

// countDeleted returns how many of the files are gone.
func countDeleted(files []string) (n int) {
	for _, file := range files {
		if _, err := os.Stat(file); os.IsNotExist(err) {
			n++
		}
	}
	return n
}
