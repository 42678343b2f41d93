// Numbers and times as the user reads them.

const whole = new Intl.NumberFormat('en-US', { maximumFractionDigits: 0 })
const short = new Intl.NumberFormat('en-US', { maximumSignificantDigits: 3, notation: 'compact' })
const three = (n) => String(Number(n.toPrecision(n >= 1000 ? 4 : 3)))

export const count = (n) => whole.format(n)
export const compact = (n) => short.format(n)
export const rate = (n) => `${short.format(n)}/s`
export const counted = (n, noun) => `${count(n)} ${noun}${Number(n) === 1 ? '' : 's'}`
export const sum = (list, of) => list.reduce((total, item) => total + Number(of(item)), 0)

export function size(bytes) {
  const units = ['B', 'KiB', 'MiB', 'GiB', 'TiB', 'PiB']
  let n = Number(bytes)
  let unit = 0
  for (; n >= 1024 && unit < units.length - 1; unit++) n /= 1024
  return `${three(n)} ${units[unit]}`
}

export const sizeRate = (bytes) => `${size(bytes)}/s`

// span writes a number of seconds with one unit.
export function span(seconds) {
  if (seconds < 1) return `${three(Math.max(seconds, 0) * 1000)} ms`
  if (seconds < 10) return `${Number(seconds.toFixed(1))} s`
  if (seconds < 120) return `${Math.round(seconds)} s`
  if (seconds < 2 * 3600) return `${Math.round(seconds / 60)} min`
  if (seconds < 2 * 86400) return `${Math.round(seconds / 3600)} h`
  return `${Math.round(seconds / 86400)} days`
}

// until returns the seconds from now to a time of the API; below 0 if it is past.
export const until = (time, now = Date.now()) => (Date.parse(time) - now) / 1000
export const age = (time, now) => span(-until(time, now))

// foretold writes a time of a forecast, which has none for what is more than a week away.
export function foretold(time, now) {
  if (!time) return 'not within a week'
  return until(time, now) < 1 ? 'now' : `in ${span(until(time, now))}`
}

// clock writes a time in the user's time zone.
export function clock(time) {
  const at = new Date(time)
  return new Date(at - at.getTimezoneOffset() * 60_000).toISOString().replace('T', ' ').replace('Z', '')
}

// sentence makes a sentence of a message of the node. A name such as corp:ann at its start keeps its case.
export const sentence = (text) => (/^[\w-]+:\S/.test(text) ? text : text.charAt(0).toUpperCase() + text.slice(1)) + (/[.?]$/.test(text) ? '' : '.')
