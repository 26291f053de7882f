// A client for Synod: keys, transactions, watches, leases and locks. Begin with `Client`.
export { Client } from './client.js';
export { toBytes } from './data.js';
export {
  CompactedError, LockLostError, LostError, NotDoneError, SynodError, UnavailableError, UnknownOutcomeError, isOutage,
} from './errors.js';
export { Lease, Lock } from './lease.js';

/** @typedef {import('./settings.js').ClientOptions} ClientOptions */
/** @typedef {import('./lease.js').LockOptions} LockOptions */
/** @typedef {import('./lease.js').Holder} Holder */
/** @typedef {import('./data.js').Condition} Condition */
/** @typedef {import('./data.js').Action} Action */
/** @typedef {import('./data.js').Txn} Txn */
/** @typedef {import('./data.js').TxnResult} TxnResult */
/** @typedef {import('./data.js').Answer} Answer */
/** @typedef {import('./data.js').Entry} Entry */
/** @typedef {import('./data.js').Change} Change */
/** @typedef {import('./data.js').WatchEvent} WatchEvent */
/** @typedef {import('./data.js').Snapshot} Snapshot */
