// Hooks that ask the node again and again.
import { createContext } from 'preact'
import { useContext, useEffect, useRef, useState } from 'preact/hooks'

// Paused is true while the user has stopped the updates.
export const Paused = createContext(false)

/**
 * Silence is the error with which the node has stopped answering, if it has.
 * @type {import('preact').Context<Error | undefined>}
 */
export const Silence = createContext()

const longestRestMs = 15_000 // after slow calls

// usePoll calls load(signal, previous) at once and then every interval ms; with the interval 0, only once. It begins anew when key changes.
// It returns the last result as data, and the error of the last call or of a silent node. It rests while the tab is hidden or the updates are paused.
export function usePoll(load, key, interval) {
  const [state, setState] = useState({})
  const [round, setRound] = useState(0)
  const silence = useContext(Silence)
  const now = useRef()
  now.current = { load, interval, paused: useContext(Paused), data: state.key === key ? state.data : undefined }
  useEffect(() => {
    const stop = new AbortController()
    let timer
    let tookBefore = 0 // ms that the node needed for the previous call
    const later = (ms) => (timer = setTimeout(() => (document.hidden || now.current.paused || !now.current.interval ? later(250) : ask()), ms))
    const ask = async () => {
      const began = performance.now()
      let { data } = now.current
      let error
      try {
        data = await now.current.load(stop.signal, data)
      } catch (e) {
        error = e
      }
      if (stop.signal.aborted) return
      setState({ key, data, error })
      if (error?.status === 401 || error?.status === 403) return // a refusal would only fill the audit log
      // A call that is slow twice comes less often, so that the console does not keep a node busy. The wait for a node that hangs does not count.
      const took = error?.status === 0 ? 0 : performance.now() - began
      later(Math.max(now.current.interval, Math.min(4 * took, 4 * tookBefore, longestRestMs)))
      tookBefore = took
    }
    ask()
    return () => {
      stop.abort()
      clearTimeout(timer)
    }
  }, [key, round])
  const { data, error } = state.key === key ? state : {}
  return { data, error: error ?? (interval ? silence : undefined), refresh: () => setRound((n) => n + 1) }
}

// useAction runs what the user asks for, one at a time. It returns the result or the error of the last run.
export function useAction() {
  const [state, setState] = useState({})
  const busy = useRef(false)
  const run = async (action) => {
    if (busy.current) return
    busy.current = true
    setState({ busy: true })
    try {
      setState({ result: await action() })
    } catch (error) {
      setState({ error })
    }
    busy.current = false
  }
  return { ...state, run, clear: () => setState({}) }
}
