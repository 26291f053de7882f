// The warning of a nearly full memory quota, above both views. It has the figure and the threshold of `synod status`.

const QUOTA_WARN_PERCENT = 80;
const QUOTA_SHOWN_PERCENT_MAX = 1000;

/** 512 B, 1.5 KiB, 64 MiB. */
function sizeText(bytes) {
  const [unit, scale] = [["GiB", 2 ** 30], ["MiB", 2 ** 20], ["KiB", 2 ** 10]].find(([, size]) => bytes >= size) ?? ["B", 1];
  const number = bytes / scale;
  return `${number < 9.95 ? Math.round(number * 10) / 10 : Math.round(number)} ${unit}`;
}

/**
 * @param {object[]} reports statuses of voters, or pages of sizes. They lack the figures unless the user may read all keys.
 * @returns {boolean} whether the warning is shown
 */
function showQuota(reports) {
  const percentOf = (report) => Math.floor((100 * report?.quota_used_bytes) / report?.quota_bytes);
  const [fullest] = reports.filter((report) => percentOf(report) >= QUOTA_WARN_PERCENT).sort((a, b) => percentOf(b) - percentOf(a));
  byId("quota").hidden = !fullest;
  if (!fullest) return false;
  const percent = percentOf(fullest);
  const share = percent > QUOTA_SHOWN_PERCENT_MAX ? "far more than fits the" : `${percent}% of the ${sizeText(fullest.quota_bytes)}`;
  say(byId("quota-figure"), `The data uses ${sizeText(fullest.quota_used_bytes)}, ${share} memory quota of n${fullest.quota_node}.`);
  return true;
}
