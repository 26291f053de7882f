// Client requests: why one has failed, which ones are attempts of the same request, and the list under *Follow*.

const REQUESTS_LISTED = 25;
/** A retry begins within this time after the attempt before it. */
const RETRY_WITHIN_US = 2_000_000;
/** The operations that `is_read` in trace/report.rs names. */
const READS = new Set(["get", "get_stale", "query", "query_stale", "elements", "read_program"]);
/** After these errors, a write may have run. */
const UNKNOWN_OUTCOMES = new Set(["leader_lost", "deadline_passed"]);
/** The errors after which a client tries again, in words. */
const TRANSIENT_ERRORS = {
  not_leader: "the node that got it no longer leads",
  no_leader: "the node knows no leader, which needs a majority",
  no_quorum: "the leader reaches no majority",
  busy: "the node is overloaded",
  expired: "its time was up before a leader could serve it",
  shutting_down: "the node is shutting down",
  leader_lost: "the leader was lost before it answered",
  deadline_passed: "its time was up before a majority had answered",
};

/** @type {(code: string) => string} */
const reasonOf = (code) => TRANSIENT_ERRORS[code] ?? `the node answers “${code.replaceAll("_", " ")}”`;

/**
 * Prepares the requests of a trace for the diagram.
 * @param {object} trace
 */
function nameRequests(trace) {
  for (const record of trace.requests) {
    record.isRead = READS.has(record.op);
    // A Redis command has the operation `program`, which would tell the reader nothing.
    record.op = record.command ?? record.op;
  }
}

/**
 * A node records each attempt as a request. This links them: each gets its number as `attempt`, the `first` one, the `next`
 * one, and whether an earlier one `mayHaveRun`.
 */
function linkAttempts() {
  const failures = new Map();
  for (const record of seen.requests) {
    const name = [record.node, record.connection, record.op, keyOf(record)].join();
    const before = failures.get(name);
    const waitUs = before ? record.at_us - before.at_us - before.took_us : Infinity;
    if (waitUs > -SAME_US && waitUs < RETRY_WITHIN_US) {
      record.attempt = before.attempt + 1;
      record.first = before.first;
      record.mayHaveRun = before.mayHaveRun || isInDoubt(before);
      before.next = record;
      explainAttempt(before);
    } else if (record.attempt === undefined) {
      Object.assign(record, { attempt: 1, first: record, mayHaveRun: false });
    }
    explainAttempt(record);

    if (record.outcome in TRANSIENT_ERRORS) failures.set(name, record);
    else failures.delete(name);
  }
}

/** @type {(record: object) => boolean} */
const isInDoubt = (record) => !record.isRead && UNKNOWN_OUTCOMES.has(record.outcome);

/** @param {object} record */
function explainAttempt(record) {
  const { outcome, attempt, first, next, mayHaveRun } = record;
  const isDone = outcome === "done";
  if (isDone && attempt === 1) return;

  const failure = isInDoubt(record) ? "It is unknown whether this attempt has run" : "This attempt has not run";
  const sentences = [
    attempt > 1 && `This is attempt ${attempt} at this request on one connection.`,
    !isDone && `${failure}: ${reasonOf(outcome)}.`,
    mayHaveRun && (isDone ? "An earlier one may have reached the log, too. Unless a program has sent a new write, it has run once." : "An earlier one may have run."),
    next && "It was sent again.",
  ];
  record.why = sentences.filter(Boolean).join(" ");
  record.actions = [["First attempt", first], ["Next attempt", next]]
    .filter(([, other]) => other && other !== record)
    .map(([name, other]) => ({ name, run: () => showRecord(other) }));
}

/** @type {(last: object) => string} Such as `put color, 3.1 s, 7 attempts`, from the last attempt. */
function listedName(last) {
  const { outcome, attempt, first, mayHaveRun } = last;
  const failure = mayHaveRun || isInDoubt(last) ? "outcome unknown" : "not done";
  const took = duration(last.at_us + last.took_us - first.at_us);
  return [shorten(requestName(last), 30), took, attempt > 1 && `${attempt} attempts`, outcome !== "done" && failure].filter(Boolean).join(", ");
}

/** Fills *Follow* with the newest requests. Each stands there once, as its last attempt. */
function listRequests() {
  const list = byId("requests");
  if (isDroppedDown(list)) return;

  const newest = seen.requests.filter(({ next }) => !next).slice(-REQUESTS_LISTED).reverse();
  const options = newest.map((last) =>
    Object.assign(make("option", { selected: last.first === view.request?.first }, listedName(last)), { request: last }));
  list.replaceChildren(make("option", {}, "a request…"), ...options);
}
