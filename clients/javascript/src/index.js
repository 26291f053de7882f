// A client for Synod's HTTP API: keys, transactions, watches, leases and locks. Begin with `Client`.
// The package is CommonJS, so that `import`, `require` and Jest all load the same classes without a build step.
'use strict';

const { Client } = require('./client.js');
const { toBytes } = require('./data.js');
const {
  CompactedError,
  LockLostError,
  LostError,
  NotDoneError,
  SynodError,
  UnavailableError,
  UnknownOutcomeError,
  isOutage,
} = require('./errors.js');
const { Lease, Lock } = require('./lease.js');

/** @typedef {import('./transport.js').ClientOptions} ClientOptions */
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

module.exports = {
  Client,
  Lease,
  Lock,
  toBytes,
  CompactedError,
  LockLostError,
  LostError,
  NotDoneError,
  SynodError,
  UnavailableError,
  UnknownOutcomeError,
  isOutage,
};
