package prose

import "strings"

// Distance returns the Levenshtein distance: how many bytes to add, remove or replace to turn a into b.
func Distance(a, b string) int {
	row := make([]int, len(b)+1)
	for j := range row {
		row[j] = j
	}
	for i := range len(a) {
		diagonal := row[0]
		row[0] = i + 1
		for j := range len(b) {
			cost := diagonal
			if a[i] != b[j] {
				cost++
			}
			diagonal = row[j+1]
			row[j+1] = min(cost, row[j]+1, row[j+1]+1)
		}
	}
	return row[len(b)]
}

// Nearest returns the name that was perhaps meant: one that begins with the typed text, or differs in at most two letters.
func Nearest(name string, names []string) string {
	best := ""
	least := 3
	for _, n := range names {
		if name != "" && strings.HasPrefix(strings.ToLower(n), strings.ToLower(name)) {
			return n
		}
		if d := Distance(name, n); d < least && d < len(n) {
			best = n
			least = d
		}
	}
	return best
}
