package client

// Changed says in words how this program has changed the filter or the settings of the consumer by joining it. It is empty if the consumer was new or
// stayed as it was, and if the nodes are too old to tell. The client also logs such a change as a warning.
func (c *Consumer) Changed() string { return c.m.lastChange() }

// Changed is Consumer.Changed for a queue.
func (q *Queue) Changed() string { return q.m.lastChange() }

func (m *member) lastChange() string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.reconfigured
}
