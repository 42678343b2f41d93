package wire

import (
	"encoding/hex"
	"testing"
)

func TestErrorNamesRecords(t *testing.T) {
	sent := Error{Code: CodeLimit, Bits: ErrorOneBatch, Sequence: 7, Records: "\x85\x01"}
	body := sent.AppendTo(nil, 1)[HeaderBytes:]
	var got Error
	if err := got.Decode(body); err != nil || got != sent || hex.EncodeToString(body) != "1c00180007000000028501" {
		t.Fatalf("%x decodes to %+v, %v", body, got, err)
	}
	if got.Decode(append(body[:len(body)-3], 0)) == nil {
		t.Error("an empty list decodes")
	}
}
