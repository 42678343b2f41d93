// Package ballots stores the terms and votes of Raft groups. Ballot shows the bytes of one record. Each record has two
// copies in two bbolt files, and a corrupt file is rebuilt from the other one (Files). The partitions of a node share
// one pair of files, and the catalog has its own.
//
// If both copies are bad, the error is ErrStable. The group must not start then, because it could vote twice in a term.
package ballots
