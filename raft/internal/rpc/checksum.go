package rpc

import "hash/crc32"

var crcTable = crc32.MakeTable(crc32.Castagnoli)

// SumBytes is the size of the checksum at the end of each message.
const SumBytes = 4

// SumOf returns the start value of a message's checksum, which depends on the fields before the payload.
func SumOf(corr uint32, group uint64, kind uint8) uint32 {
	return corr ^ uint32(group) ^ uint32(group>>32) ^ uint32(kind)<<24
}

// AddSum returns sum, updated with b.
func AddSum(sum uint32, b []byte) uint32 { return crc32.Update(sum, crcTable, b) }
