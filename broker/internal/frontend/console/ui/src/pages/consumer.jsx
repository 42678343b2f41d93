import { useState } from 'preact/hooks'
import { call } from '../api.js'
import { age, atMost, compact, count, counted, exactSpan, foretold, span, until } from '../format.js'
import { remember } from '../history.js'
import { Chart } from '../parts/chart.jsx'
import { Command } from '../parts/command.jsx'
import { kindOf, lagColumns } from '../parts/consumertable.jsx'
import { DeadLetters } from '../parts/deadletters.jsx'
import { useMarks } from '../parts/events.jsx'
import { FailedJobs } from '../parts/failedjobs.jsx'
import { Findings, useTroubles } from '../parts/findings.jsx'
import { Badge, Facts, Loaded, Page, Section } from '../parts/page.jsx'
import { Redrive } from '../parts/redrive.jsx'
import { Seek } from '../parts/seek.jsx'
import { Table, numbers } from '../parts/table.jsx'
import { usePoll } from '../poll.js'
import { href } from '../route.js'

const hangs = 10 // seconds without progress after which the page points at a member

const place = {
  title: 'Partition',
  cell: (p) => <a href={href('records', { stream: p.stream, partition: p.partition, from: 'offset', offset: p.position })}>{p.stream}/{p.partition}</a>,
}
const progress = [place, numbers('Committed offset', (p) => p.position, count), ...lagColumns]
const owner = {
  title: 'Member',
  cell: (p) => <>{p.owner || '–'} {parseFloat(p.stalled) >= hangs && !p.pausedUntil && <Badge level="warning">no progress for {span(parseFloat(p.stalled))}</Badge>}</>,
}
const positionColumns = [...progress, owner]
const queueColumns = [...progress, numbers('In flight', (p) => p.inFlight, count), numbers('Waiting', (p) => p.waiting, count)]

// latest returns the last of the times; undefined if one of them is missing.
const latest = (times) => (times.every(Boolean) ? times.sort().at(-1) : undefined)

// A pause without a duration ends in the year 9999.
const pauseText = (end) => (end.startsWith('9999') ? 'until it is resumed' : `for another ${span(Math.max(until(end), 0))}`)

export function Consumer({ params: { name = '' }, pulses }) {
  const marks = useMarks({ consumer: name })
  const got = usePoll(async (signal, previous) => {
    const { consumer } = await call('GetConsumer', { consumer: name }, signal)
    const value = Number(consumer.lag?.records ?? 0)
    return { consumer, looks: await remember(previous?.looks, { value }, 'ConsumerPast', { consumer: name }, signal) }
  }, name, 2000)
  const troubles = useTroubles()
  const [redrives, setRedrives] = useState(0)
  const forecasts = (pulses.data?.latest ?? []).flatMap((p) => p.forecast.consumers).filter((f) => f.consumer === name)
  return (
    <Page kind="Consumer" title={name} actions={got.data && <a class="button" href={href('events', { consumer: name })}>Events</a>}>
      <Loaded from={got}>
        {({ consumer: c, looks }) => (
          <>
            {c.unknownPartitions > 0 && <p class="notice warning">The figures lack {counted(c.unknownPartitions, 'partition')} whose leader does not answer.</p>}
            <Findings here all={troubles.data?.get(`consumer ${name}`) ?? []} />
            <div class="charts">
              <div class="card">
                <Facts of={[
                  ['Kind', kindOf(c)],
                  c.pausedUntil && ['Paused', pauseText(c.pausedUntil)],
                  ['Subjects', <code>{c.filters.join(' ')}</code>],
                  ['Members', c.members.join(', ') || 'none'],
                  ['Lag', atMost(c.lag?.atMost, counted(c.lag?.records ?? 0, 'record'))],
                  c.lag?.oldest && ['Oldest', age(c.lag.oldest)],
                  c.nextDue && ['Delayed', `${count(c.delayed)}, the next due in ${span(Math.max(until(c.nextDue), 0))}`],
                  c.lost > 0 && ['Lost to retention', atMost(true, count(c.lost))],
                  c.failed > 0 && ['Failed jobs', count(c.failed)],
                  c.full && ['Full', c.partitionStates.some((p) => p.fullOfFailed) ? 'so many jobs have failed that the queue gives out no later ones' : 'so many records wait that the queue gives out no later ones'],
                  forecasts.length > 0 && ['Caught up', foretold(latest(forecasts.map((f) => f.caughtUpTime)))],
                  forecasts.length > 0 && ['Loses records', foretold(forecasts.map((f) => f.losesTime).sort()[0])],
                  c.queue?.ackWait && ['Time for a record', exactSpan(c.queue.ackWait)],
                  c.queue && ['Deliveries', c.queue.maxDeliveries ? `at most ${c.queue.maxDeliveries}` : 'no limit'],
                  c.queue?.deadLetter && ['Dead letters', <code>{c.queue.deadLetter}</code>],
                  c.expire && ['Forgotten after', `${exactSpan(c.expire)} without members`],
                ]} />
              </div>
              <Chart title="Lag" marks={marks} times={looks.map((l) => l.time)} format={compact} lines={[{ label: 'records', values: looks.map((l) => l.value ?? null) }]} />
            </div>
            <Section title="Partitions">
              <Table label="Partitions" columns={c.queue ? queueColumns : positionColumns} rows={c.partitionStates} id={(p) => `${p.streamId}/${p.partition}`} empty={c.unknownPartitions > 0 ? 'No partition answers.' : 'The consumer reads no stream.'} />
              <Command verb="consumer show" args={[name]} />
            </Section>
            {c.queue?.canKeepFailed && c.streams.length > 0 && <FailedJobs key={name} queue={name} redrives={redrives} />}
            {c.queue?.deadLetter && <DeadLetters key={c.queue.deadLetter} queue={name} subject={c.queue.deadLetter} />}
            {(c.queue?.deadLetter || c.queue?.canKeepFailed) && <Section title="Redrive"><Redrive key={name} queue={name} onRedriven={() => setRedrives((n) => n + 1)} /></Section>}
            {c.streams.length > 0 && <Section title="Seek"><Seek consumer={c} onMoved={got.refresh} /></Section>}
          </>
        )}
      </Loaded>
    </Page>
  )
}
