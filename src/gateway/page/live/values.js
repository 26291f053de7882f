// What messages and slots hold. A message names its entry by a checksum, and this page's node describes the entries.

const ENTRIES_MAX = 5_000;

/** By checksum, the oldest first. */
const entries = new Map();

function rememberEntries(trace) {
  for (const entry of trace.entries ?? []) entries.set(entry.checksum, entry);
  for (const checksum of [...entries.keys()].slice(0, Math.max(0, entries.size - ENTRIES_MAX))) entries.delete(checksum);
  // An entry may reach this page's node long after the message, so the texts that are missing are tried again.
  for (const message of seen.messages) if (message.says && !message.isDescribed) describeMessage(message);
}

const summaryOf = ({ writes, commands }) => (commands > 1 ? `${writes[0]} +${commands - 1}` : writes[0]);

const contentOf = ({ writes, commands }) =>
  writes.join(", ") + (commands > writes.length ? `, and ${commands - writes.length} more` : "");

function describeMessage(message) {
  const { checksum, granted, promised, reported, reported_slot: slot, reported_ballot: ballot } = message.says;
  const entry = entries.get(checksum);
  const fields = [["ballot", message.ballot ?? "none"]];
  if (granted !== undefined) {
    message.value = granted ? "yes" : "no";
    fields.splice(0, 1, ["answer", message.value], ["highest ballot", message.ballot ?? "none"]);
  } else if (promised !== undefined) {
    message.value = `promised ${promised}`;
    fields.push(["has promised", promised]);
  } else if (reported === 0) {
    message.value = "nothing";
    fields.push(["has accepted", `nothing from slot ${message.slot} on that it does not know as chosen`]);
  } else if (reported !== undefined) {
    message.value = `${entry ? summaryOf(entry) : `slot ${slot}`} at ${ballot}`;
    const more = reported > 1 ? `, and ${plural(reported - 1, "later slot")}` : "";
    fields.push(["has accepted", `${entry ? `${contentOf(entry)} in ` : ""}slot ${slot} at ballot ${ballot}${more}`]);
  } else {
    message.value = entry && summaryOf(entry);
    fields.push(["slot", message.slot], ["entry", entry ? contentOf(entry) : "not known to this page's node"]);
  }
  Object.assign(message, { fields, isDescribed: checksum === undefined || entry !== undefined });
}
