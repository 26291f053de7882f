// Waits that a signal ends. All calls share one listener on a signal, because Node.js warns about more than ten.
import { scheduler } from 'node:timers/promises';

/** @type {WeakMap<AbortSignal, { callbacks: Set<() => void>, listener: () => void }>} */
const subscriptions = new WeakMap();

/**
 * Calls `callback` when the signal aborts, or at once if it has. Returns the function that undoes this.
 * @param {AbortSignal | undefined} signal
 * @param {() => void} callback
 * @returns {() => void}
 */
export function onAbort(signal, callback) {
  if (signal?.aborted) callback();
  if (!signal || signal.aborted) return () => {};
  const { callbacks, listener } = subscriptions.get(signal) ?? subscribe(signal);
  if (callbacks.add(callback).size === 1) signal.addEventListener('abort', listener);
  return () => {
    callbacks.delete(callback);
    if (callbacks.size === 0) signal.removeEventListener('abort', listener);
  };
}

/** @param {AbortSignal} signal */
function subscribe(signal) {
  /** @type {Set<() => void>} */
  const callbacks = new Set();
  const subscription = { callbacks, listener: () => callbacks.forEach((callback) => callback()) };
  subscriptions.set(signal, subscription);
  return subscription;
}

/**
 * Waits for a random time of at least half of `mostMs`, or until the signal aborts.
 * @type {(mostMs: number, signal?: AbortSignal) => Promise<void>}
 */
export async function pause(mostMs, signal) {
  const own = new AbortController();
  const detach = onAbort(signal, () => own.abort());
  await scheduler.wait(Math.max(0, mostMs) * (1 - Math.random() / 2), { signal: own.signal }).catch(() => {});
  detach();
}
