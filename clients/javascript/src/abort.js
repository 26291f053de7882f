// Waits that a signal ends. All calls share one listener on a signal, because adding one walks through all others.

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
 * Waits until the time is over or the signal aborts, or else for the result of a promise.
 * @type {<T>(ms: number, signal?: AbortSignal, promise?: Promise<T>) => Promise<T | undefined>}
 */
export function wait(ms, signal, promise) {
  const { promise: ended, resolve, reject } = Promise.withResolvers();
  const end = performance.now() + ms;
  let timer = setTimeout(onTimer, Math.max(0, ms));

  // Node.js can fire a timer a little early.
  function onTimer() {
    const leftMs = end - performance.now();
    if (leftMs > 0) timer = setTimeout(onTimer, leftMs);
    else resolve(undefined);
  }

  const detach = onAbort(signal, () => resolve(undefined));
  promise?.then(resolve, reject);
  return /** @type {Promise<any>} */ (ended).finally(() => {
    clearTimeout(timer);
    detach();
  });
}
