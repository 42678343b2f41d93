import { createContext } from 'preact'

// Session is the answer to the call Session: who the user is, and whether the console may change something.
export const Session = createContext()
