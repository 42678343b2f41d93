package disk

import (
	"time"
)

func (c ClockNote) Doubted() bool   { return c.doubted }
func (c ClockNote) Seen() time.Time { return c.seen }

const OlderMark = olderMark
const ReserveBytes = reserveBytes
const ReserveFile = reserveFile
