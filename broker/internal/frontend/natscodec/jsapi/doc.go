// Package jsapi has the JSON of the JetStream API: the settings of streams and consumers, requests, answers and errors.
// It checks settings, and converts them to and from those of the catalog. It does no I/O.
package jsapi
