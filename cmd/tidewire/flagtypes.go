package main

import (
	"fmt"
	"time"

	"github.com/tidewire/tidewire/broker/config"
	"github.com/tidewire/tidewire/internal/prose"
)

// age is a flag's duration that also knows days and weeks: 36h, 7d, 2w.
type age time.Duration

func (a *age) String() string {
	if *a == 0 {
		return ""
	}
	return time.Duration(*a).String()
}
func (a *age) Type() string { return "DURATION" }

func (a *age) Set(s string) error {
	d, err := config.ParseDuration(s)
	if err == nil && d <= 0 {
		err = fmt.Errorf("%q is not above 0; to keep records for ever, leave out the flag", s)
	}
	*a = age(d)
	return err
}

// byteCount is a flag's number of bytes: 4096, 64KiB, 10GB.
type byteCount uint64

func (b *byteCount) String() string {
	if *b == 0 {
		return ""
	}
	return prose.Size(uint64(*b))
}
func (b *byteCount) Type() string { return "BYTES" }

func (b *byteCount) Set(s string) error {
	n, err := config.ParseBytes(s)
	*b = byteCount(n)
	return err
}
