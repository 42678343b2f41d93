// What is wrong, or will be. A finding has a level (problem, warning or note), a text, a link to the page that tells more, and perhaps a
// command that helps: [verb, args].
import { age, counted, foretold, size, sizeRate, span, sum, until } from './format.js'
import { lately, mean } from './rates.js'
import { href } from './route.js'

const levels = ['problem', 'warning', 'note']
const day = 86400 // seconds
const late = 60 // seconds for which a consumer may leave a record unfinished
const hanging = 5 // seconds after which a write counts as hanging
const slowSync = 0.05 // seconds from which a sync can count as slow
const watched = 10 // seconds for which the console must have watched before it judges a rate
const soon = 6 * 3600 // seconds within which a disk that fills is worth a warning

// findings returns the most serious first. consumers is undefined if they are not known.
export function findings({ cluster, samples, consumers, now = Date.now() }) {
  const pulses = samples.at(-1)?.pulses ?? []
  const recent = lately(samples)
  return [
    ...(cluster?.problems ?? []).map((text) => ({ level: 'problem', text, link: href('nodes'), command: ['cluster status'] })),
    ...pulses.flatMap((pulse) => ofDisk(pulse, now)),
    ...recent.flatMap(filling),
    ...slowDisks(recent),
    ...pulses.flatMap((pulse) => losses(pulse, now)),
    ...(consumers ?? []).flatMap((consumer) => ofConsumer(consumer, now)),
    ...unread(recent),
  ].sort((a, b) => levels.indexOf(a.level) - levels.indexOf(b.level))
}

function ofDisk({ node, values, forecast }, now) {
  const { disk } = forecast
  if (values.diskFull) {
    return [{ level: 'problem', link: href('streams'), command: ['stream ls'],
      text: `The disk of node ${node} is almost full, so the node refuses publishes. Free space, or shorten or purge streams.` }]
  }
  if (values.writeAge >= hanging) {
    return [{ level: 'problem', link: href('nodes'), text: `A write on node ${node} has been running for ${span(values.writeAge)}. Check its disk.` }]
  }
  if (!disk?.alarmTime) return []
  return [{
    level: until(disk.alarmTime, now) < day ? 'problem' : 'warning',
    text: `The disk of node ${node} ${disk.fullTime ? 'will' : 'may'} be full ${foretold(disk.fullTime ?? disk.alarmTime, now)}: ${size(disk.freeBytes)} are free` +
      `${disk.stream && `, and the stream ${disk.stream} grows most`}. Limit what streams keep, or add space.`,
    link: disk.stream ? href('stream', { name: disk.stream }) : href('streams'),
    command: ['forecast'],
  }]
}

// filling finds a disk whose logs grow so fast that it is full within hours. A forecast needs a day of history, and follows a sudden change late.
function filling({ node, seconds, grown, now: { values, forecast } }) {
  const perSecond = grown('logBytes') / seconds
  const left = Math.max(values.diskFree - values.diskFloor, 0) / perSecond
  if (seconds < watched || values.diskFull || forecast.disk?.alarmTime || !(perSecond > 0 && left < soon)) return []
  return [{ level: 'warning', link: href('streams'), command: ['stream ls'],
    text: `The logs of node ${node} grow by ${sizeRate(perSecond)}. If that goes on and retention deletes nothing, its disk is full in ${span(left)}.` }]
}

// slowDisks finds nodes whose syncs take five times as long as those of the others.
function slowDisks(recent) {
  return recent.filter((c) => c.grown('fsyncCount') >= 5).flatMap((c) => {
    const own = mean([c], 'fsync')
    const others = mean(recent.filter((other) => other !== c), 'fsync')
    if (own < slowSync || own < 5 * (others ?? slowSync)) return []
    return [{ level: 'warning', link: href('nodes'),
      text: `The disk of node ${c.node} is slow: a sync takes ${span(own)}${others === null ? '' : `, and ${span(others)} on the other nodes`}.` }]
  })
}

function losses({ forecast }, now) {
  return forecast.consumers.filter((c) => c.losesTime).map((c) => ({
    level: until(c.losesTime, now) < day ? 'problem' : 'warning',
    text: `The consumer ${c.consumer} will lose records of ${c.stream} to retention ${foretold(c.losesTime, now)}. Make it faster, or keep the records longer.`,
    link: href('consumer', { name: c.consumer }),
    command: ['forecast'],
  }))
}

function ofConsumer({ name, lag, members }, now) {
  if (!lag?.oldest || -until(lag.oldest, now) < late) return []
  const left = `${lag.atMost ? 'up to ' : ''}${counted(lag.records, 'record')}`
  return [{
    level: 'warning',
    text: `The consumer ${name} is ${age(lag.oldest, now)} behind, with ${left} left. ` +
      (members.length ? 'Its programs are too slow, or one of them hangs.' : 'No program reads for it.'),
    link: href('consumer', { name }),
    command: ['consumer show', [name]],
  }]
}

// unread finds streams that got records lately, while no node delivered any.
function unread(recent) {
  if (!recent.length || recent.some((c) => c.seconds < watched)) return []
  const grown = (name, what) => sum(recent, (c) => (c.now.streams[name]?.[what] ?? 0) - (c.then.streams[name]?.[what] ?? 0))
  return [...new Set(recent.flatMap((c) => Object.keys(c.now.streams)))]
    .filter((name) => grown(name, 'published') > 0 && grown(name, 'delivered') === 0)
    .map((name) => ({ level: 'note', link: href('stream', { name }), text: `The stream ${name} gets records, but nobody reads them at present.` }))
}
