// Package plan reads and writes the limits of quotas as people write them.
package plan
