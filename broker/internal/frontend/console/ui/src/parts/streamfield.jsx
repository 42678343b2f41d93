import { useId } from 'preact/hooks'
import { call } from '../api.js'
import { usePoll } from '../poll.js'
import { Field } from './page.jsx'

// StreamField takes the name of a stream, and suggests names that begin with what the user has typed.
export function StreamField({ value, onValue }) {
  const id = useId()
  const found = usePoll((signal) => call('ListStreams', { namePrefix: value, pageSize: 20 }, signal), value, 0)
  return (
    <>
      <Field label="Stream" placeholder={found.data?.nextPageToken ? 'type to see more names' : undefined} list={id} required value={value} onValue={onValue} />
      <datalist id={id}>{found.data?.streams.map((s) => <option value={s.name} />)}</datalist>
    </>
  )
}
