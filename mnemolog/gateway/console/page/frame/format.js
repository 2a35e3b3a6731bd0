/* Numbers, times and authors as text. */

const DATE = { day: "numeric", month: "short" };
const CLOCK = { hour: "2-digit", minute: "2-digit" };
const STYLES = {
  day: DATE,
  week: { weekday: "short", ...DATE },
  clock: CLOCK,
  second: { ...CLOCK, second: "2-digit" },
  full: {
    weekday: "long",
    day: "numeric",
    month: "long",
    year: "numeric",
    ...CLOCK,
    second: "2-digit",
    timeZoneName: "short",
  },
};
const formats = {};

export const plural = (n, one, many = `${one}s`) => `${n.toLocaleString("en")} ${n === 1 ? one : many}`;

const NOUNS = {
  memories: ["memory", "memories"],
  messages: ["message"],
  events: ["event"],
  conversations: ["conversation"],
  sessions: ["session"],
  spaces: ["memory space"],
};

/** Return counts as words, such as "1 memory and 2 events", or "" if all are zero. */
export function describeCounts(counts) {
  const parts = Object.entries(NOUNS).flatMap(([kind, noun]) => (counts[kind] ? [plural(counts[kind], ...noun)] : []));
  return new Intl.ListFormat("en-GB").format(parts);
}

export const shorten = (text, length = 400) =>
  text.length > length ? `${[...text.slice(0, length)].slice(0, -1).join("")}…` : text;

/** Return a name as people type it: without invisible marks, and with one form of letters that have two. */
export const normalizeName = (text) =>
  text
    .normalize()
    .replace(/\p{Cf}/gu, "")
    .replace(/\s+/g, " ")
    .trim();

/** Format milliseconds or an ISO time. A date has its year unless that is this year. */
export function formatTime(time, style) {
  const date = new Date(time);
  const year = STYLES[style].day && date.getFullYear() !== new Date().getFullYear() ? "numeric" : undefined;
  return (formats[`${style} ${year}`] ??= new Intl.DateTimeFormat("en-GB", { year, ...STYLES[style] })).format(date);
}

export const formatMoment = (time) => `${formatTime(time, "week")}, ${formatTime(time, "clock")}`;
export const formatRecent = (time) =>
  formatTime(time, formatTime(time, "day") === formatTime(Date.now(), "day") ? "clock" : "day");

/** Return a time as the value of a `datetime-local` field. */
export function formatLocal(time) {
  const date = new Date(time);
  return new Date(date - date.getTimezoneOffset() * 60_000).toISOString().slice(0, 19);
}

/** Name an author. The log has no names of people, so their tokens are recognized by the overview of a `person`. */
export function formatActor(actor, person = null) {
  if (actor === "anonymous") return "local program";
  if (actor?.startsWith("anonymous/")) return actor.replace("anonymous/", "local program ");
  const unnamed = /^token\/t-([0-9a-f]{4})[0-9a-f]{8}$/.exec(actor);
  if (!unnamed) return (actor ?? "unknown").replace(/^(client|token|worker|operator)\//, "");
  const own = person?.credentials.some(({ id }) => actor === `token/${id}`);
  return `${own ? `${person.user}’s` : "unnamed"} token ${unnamed[1]}`;
}
