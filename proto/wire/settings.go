package wire

import (
	"encoding/binary"
	"time"
)

// SettingBits names some of the settings in a ConsumerConfig.
type SettingBits uint8

// These are the settings of version 1.
const (
	SettingAckWait       SettingBits = 1
	SettingMaxDeliveries SettingBits = 2
	SettingBackoff       SettingBits = 4
	SettingDeadLetter    SettingBits = 8
	SettingExpire        SettingBits = 16

	// SettingDiscardFailed is in no frame, and Unset leaves it out. See ConsumerConfig.DiscardFailed.
	SettingDiscardFailed SettingBits = 128
)

// Unset returns the settings that are zero or empty.
func (c *ConsumerConfig) Unset() (bits SettingBits) {
	isUnset := []bool{ // in the order of the bits
		c.AckWait == 0,
		c.MaxDeliveries == 0,
		len(c.Backoff) == 0,
		c.DeadLetter == "",
		c.Expire == 0,
	}
	for i, unset := range isUnset {
		if unset {
			bits |= 1 << i
		}
	}
	return bits
}

// Settings is the body of SETTINGS: those stored settings of a queue that a worker acts on. It follows the OK of
// CONSUME, and each change.
//
//	AckWait ms | MaxDeliveries uvarint
type Settings struct {
	AckWait       time.Duration // whole ms; at least 1 ms
	MaxDeliveries uint32        // 0: no limit
}

// AppendTo appends a SETTINGS frame; corr is the member.
func (s Settings) AppendTo(dst []byte, corr uint32) []byte {
	dst, at := begin(dst, OpSettings, 0, corr)
	return end(binary.AppendUvarint(appendMs(dst, s.AckWait), uint64(s.MaxDeliveries)), at)
}

// Decode decodes the body of a SETTINGS.
func (s *Settings) Decode(body []byte) error {
	d := decoder{what: "SETTINGS", b: body}
	s.AckWait = d.ms("ack wait")
	s.MaxDeliveries = d.uvarint32("max deliveries")
	if d.err == nil && s.AckWait == 0 {
		d.fail("ack wait 0")
	}
	return d.done()
}
