package wire

// PartitionOf returns the partition of a record in a stream with n partitions, where n is at least 1: the CRC-32C of
// the key, or of the subject if there is no key, modulo n.
func PartitionOf(subject string, key []byte, n uint32) uint32 {
	switch {
	case n == 1:
		return 0
	case len(key) > 0:
		return crc32c(key) % n
	}
	return crc32c(subject) % n
}

// crc32c computes the same as crc32.Checksum(s, castagnoli). It also accepts strings, so that short names need not be
// copied to the heap.
func crc32c[S string | []byte](s S) uint32 {
	crc := ^uint32(0)
	for i := range len(s) {
		crc = castagnoli[byte(crc)^s[i]] ^ crc>>8
	}
	return ^crc
}
