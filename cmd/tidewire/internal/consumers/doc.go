// Package consumers has the command consumer, for consumer groups and queues.
package consumers
