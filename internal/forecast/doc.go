// Package forecast predicts the rates of a node for the next day, and what follows from them: when a disk is full, and
// whether a consumer catches up. Present makes a forecast from the current rate, and Learn from at least a day of
// history. The package knows no streams or partitions: the caller names its series.
//
// A Store keeps the rates of eight weeks in a directory, one file for each day (UTC), named 2026-12-24.rates. Integers
// are little-endian:
//
//	0      4         5                       end-4
//	+------+---------+--- ... --------------+-------+
//	| TWFR | version | DEFLATE of the rates | CRC   |
//	+------+---------+--- ... --------------+-------+
//
//	version  u8   1; a reader sets aside a file with another one
//	CRC      u32  CRC-32C of all bytes before it
//
// The rates are a sequence of series, each with its name and the 288 rates of five minutes:
//
//	length of the name  uvarint, at most 1024
//	name
//	mean                float32, of the known rates
//	codes               288 bytes; 0: the rate was 0.
//	                    1-254: the rate was 1.03^code, times a factor that gives the known rates their mean.
//	                    255: not known, because the node was down or the series did not exist
//
// A rate on disk differs from the measured one by up to 1.5%, but the volume of a day is exact. Rates below 1/1800 of
// the day's highest become 0.
package forecast
