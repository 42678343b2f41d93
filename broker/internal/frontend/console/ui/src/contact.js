// The session, which also tells whether the node that has served the page still answers.
import { useState } from 'preact/hooks'
import { call, noAnswer } from './api.js'
import { currentToken } from './credentials.js'
import { usePoll } from './poll.js'

const intervalMs = 2000
const lateMs = 3000 // the node answers the call Session from its memory

/**
 * @typedef {object} Contact
 * @property {object} [data] the last answer to the call Session, with heardTime: when it came, in ms by the browser's clock
 * @property {Error} [error] of the last call
 * @property {Error} [silence] set while the node does not answer
 */

/**
 * useSession polls the session. A late call keeps waiting, so the page learns at once that the node is back.
 * @param {number} attempt another value asks again at once
 * @param {boolean} repeat false: it asks only once
 * @returns {Contact}
 */
export function useSession(attempt, repeat) {
  const [late, setLate] = useState(false)
  const { data, error } = usePoll(async (signal) => {
    await currentToken() // a slow issuer says nothing about the node
    const timer = setTimeout(() => setLate(true), lateMs)
    try {
      const session = await call('Session', {}, signal)
      return { ...session, heardTime: Date.now() }
    } finally {
      clearTimeout(timer)
      setLate(false)
    }
  }, attempt, repeat ? intervalMs : 0)
  const failed = error?.status === 0 || error?.status >= 500 // a proxy answers for a node that is down
  const silence = late || failed ? noAnswer() : undefined
  return { data, error: error ?? silence, silence }
}
