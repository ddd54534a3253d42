// The live view of a cluster: the page of `hustings node --http` and the widget of `cluster.watch()` in notebooks.
//
//   source (server-sent events, or a notebook's kernel) --message--> Model (the data) --> panels (the display)
//
// Names come from other machines and from users, so all text is shown in text nodes; nothing here parses HTML.

const KEPT_ROWS = 400;
const KEPT_NAMES = 2000;
const KEPT_MARKS = 6000;
const OLD_NEWS_US = 5e6;
const GONE_S = 20;
const EARLY_S = 60;
const PING_MS = 2000;
const KERNEL_PATIENCE_MS = 4000;
const [KERNEL_BUSY, KERNEL_SILENT] = ["kernel busy", "kernel gone or busy"];
const ALIKE_US = 5e6;
const LOOK_BACK = 60;
const RIBBON_S = 120;
const RATE_WINDOW_S = 5;
const HUES = 8;
const TONES = 4;
const NAME_ROOM = 7;
const SIDES = 4;
const BELIEF_US = 5e4; // a leader that steps down so soon after it was followed did not believe anything wrong
const LAPSE_US = 1e6; // a leader that has no majority for less leads on: an election takes as long
const DOWN = new Map([["killed", true], ["frozen", true], ["restarted", false], ["resumed", false]]);
const MOST_ARROWS = 80;
const MOST_IN_RING = 12;
// The room of a node with its crown and labels at size 1; `top` is the part above its centre.
const CELL = { width: 94, height: 140, top: 58 };
const SIZES = [1.3, 1.2, 1.1, 1, 0.9, 0.8, 0.7];
const CROWDED_SIZE = 0.8;
const TALLEST_MAP = 1020;
const AROUND_MAP = 320; // pixels of the first screen for the head, the sides of a partition, and the diagnosis
const MANY = new Set(["stolen", "copied", "retried", "reassigned", "task_failed", "late_completion"]);
const ELECTION = new Set(["suspected", "false_suspicion", "polled", "poll_lost", "campaigned", "voted",
  "vote_refused", "became_leader", "stepped_down", "followed", "handover_started", "score_corrected"]);
const POLL = new Set(["polled", "poll_lost"]);
const DOUBT = new Set(["suspected", "false_suspicion"]);
const REPEATED_US = 6e7;
const MARKS = new Set(["became_leader", "suspected", "false_suspicion", "handover_started", "stepped_down",
  "followed", "member_joined", "member_lost", "fault"]);
// These serve the plots. In the list they would repeat other lines, once for each node.
const UNLISTED = new Set(["peer_down", "peer_up", "peer_stopping", "runner_ready",
  "events_dropped"]);
const STATES = ["assigned", "pending", "succeeded", "failed", "cancelled", "quarantined", "expired"];

// --- building ------------------------------------------------------------------------------------------------------

const SVG = "http://www.w3.org/2000/svg";

function fill(element, attributes, children) {
  for (const [name, value] of Object.entries(attributes)) {
    if (name === "text") element.textContent = value;
    else if (name.startsWith("on")) element.addEventListener(name.slice(2), value);
    else if (value === true) element.setAttribute(name, "");
    else if (value !== false && value !== null && value !== undefined) element.setAttribute(name, value);
  }
  element.append(...children.filter((child) => child !== null));
  return element;
}

const make = (tag, attributes = {}, ...children) => fill(document.createElement(tag), attributes, children);
const draw = (tag, attributes = {}, ...children) => fill(document.createElementNS(SVG, tag), attributes, children);

const panelOf = (className, title, beside, ...content) => make("section", { class: `hst-panel ${className}`.trim() },
  make("div", { class: "hst-title" }, make("h2", { text: title }), ...beside), ...content);
const scrolling = (label, content) => make("div", { class: "hst-scroll", tabindex: 0, role: "region", "aria-label": label },
  content);
const headsOf = (columns) => make("thead", {}, make("tr", {}, ...columns.map((text) => make("th", { scope: "col", text }))));

const byName = (a, b) => a.name.localeCompare(b.name, "en", { numeric: true });

/**
 * A number for a name, below 32: it has the same colour on every page, after a restart, and in the pictures of
 * `hustings.viz`, which reckon alike.
 */
export function colourOf(name) {
  const [, stem, digits] = /^(.*?)([0-9]*)$/su.exec(name);
  let mixed = 0;
  if (stem !== "n") {
    mixed = 2166136261;
    for (const byte of new TextEncoder().encode(stem)) mixed = Math.imul(mixed ^ byte, 16777619) >>> 0;
  }
  return (mixed + Number(digits.slice(-6) || 1) + HUES * TONES - 1) % (HUES * TONES);
}

const coloured = (name) => ({ "data-hue": colourOf(name) % HUES, "data-tone": Math.floor(colourOf(name) / HUES) });

function paint(element, name) {
  for (const [attribute, value] of Object.entries(coloured(name ?? ""))) {
    if (name === null) element.removeAttribute(attribute);
    else element.setAttribute(attribute, value);
  }
}

/** Cuts a long name in the middle: the names of a set differ at their ends. */
export function shorten(name, room) {
  const signs = [...name];
  if (signs.length <= room) return name;
  return `${signs.slice(0, Math.ceil((room - 1) / 2)).join("")}…${signs.slice(-Math.floor((room - 1) / 2)).join("")}`;
}

/**
 * The parts of a sentence. What nodes and users wrote stands isolated in it, so that a name in a script from right to
 * left does not turn the rest round.
 */
const say = (words, ...told) => words.flatMap((text, index) => [text, ...(index < told.length ? [told[index]] : [])])
  .flat().filter((part) => part !== "");
const quote = (text) => make("bdi", { text });
const join = (parts) => parts.flatMap((part, index) => (index > 0 ? [", ", part] : [part])).flat();

function setParts(element, parts) {
  const text = parts.map((part) => part.textContent ?? part).join("");
  if (element.textContent !== text) element.replaceChildren(...parts);
}

/** Shows these elements in this order. What has the keyboard's place stays where it is. */
function keepInOrder(parent, wanted) {
  for (const old of [...parent.children]) if (!wanted.includes(old)) old.remove();
  if (parent.contains(document.activeElement)) parent.append(...wanted.filter((one) => one.parentElement !== parent));
  else arrange(parent, wanted);
}

/** Returns a function that gives the elements of some items. A key keeps its `{ element, update }` while it is there. */
function keyed(keyOf, build) {
  const known = new Map();
  return (items, model) => {
    const keys = new Set(items.map(keyOf));
    for (const key of known.keys()) if (!keys.has(key)) known.delete(key);
    return items.map((item) => {
      const key = keyOf(item);
      if (!known.has(key)) known.set(key, build(item));
      known.get(key).update?.(item, model);
      return known.get(key).element;
    });
  };
}

function setText(element, text) {
  if (element.textContent !== text) element.textContent = text;
}

/** Sets the text of a label in a picture, in a smaller font if it is wider than `room`. */
function setLabel(label, text, room) {
  setText(label, text);
  // Measuring forces a layout, and all digits are equally wide.
  const shape = text.replace(/[0-9]/g, "0");
  if (!text || label.dataset.fitted === shape) return;
  label.style.fontSize = "";
  const excess = label.getComputedTextLength() / room;
  const normal = parseFloat(getComputedStyle(label).fontSize);
  if (excess > 1) label.style.fontSize = `${normal / excess}px`;
  label.dataset.fitted = excess > 0 ? shape : ""; // a hidden label has no length yet
}

// --- words ---------------------------------------------------------------------------------------------------------

const whole = new Intl.NumberFormat("en-GB", { maximumFractionDigits: 0 });
const plural = (count, one, many) => `${whole.format(count)} ${count === 1 ? one : many ?? `${one}s`}`;
const percent = (ratio) => `${Math.round(ratio * 100)} %`;
const times = new Intl.DateTimeFormat("en-GB", { timeStyle: "medium", hour12: false });
const clock = (ms) => times.format(ms);

function rateText(rate) {
  return rate >= 100 ? whole.format(rate) : rate.toFixed(1);
}

function duration(seconds) {
  if (seconds < 1) return `${Math.round(seconds * 1000)} ms`;
  return seconds < 100 ? `${seconds.toFixed(1)} s` : `${Math.round(seconds / 60)} min`;
}

/** True if no process is behind the port of the node that is missed. */
const refuses = (row) => row.cause === "refused";

/** Describes a record in a sentence, as parts; `name` converts an id to a name. */
function sentence(row, name, change) {
  const [by, about, named, detail] = [row.node_name, name(row.subject), row.name, row.detail].map(quote);
  const count = row.count ?? 1;
  const times = count > 1 ? `, ${count} times` : "";
  const words = {
    node_started: () => say`${by} started${row.detail ? `, ${row.detail}` : ""}`,
    node_stopped: () => say`${by} stops`,
    suspected: () => say`${by} hears nothing of ${about} (${detail}, ${duration(row.value)})${times}`,
    false_suspicion: () => say`${by} hears ${about} again${times}`,
    polled: () => say`${by} asks the voters: ${row.cause === "synthetic" ? "synthetic " : ""}score ${
      row.score.toFixed(2)}, rank ${row.rank + 1}`,
    poll_lost: () => say`${by} found no majority${count > 1 ? ` in ${count} polls` : ""}; the answers: ${detail}`,
    campaigned: () => say`${by} stands for term ${row.term}`,
    voted: () => say`${by} votes for ${about} in term ${row.term}`,
    vote_refused: () => say`${by} does not vote for ${about} in term ${row.term}: ${detail}`,
    became_leader: () => [...say`${by} leads in term ${row.term}`,
      ...(change ? say`, ${duration(change.after_s)} after ${quote(name(change.old))} ${change.how}` : [])],
    stepped_down: () => say`${by} leads no more`,
    followed: () => say`${by} follows ${about} in term ${row.term}`,
    handover_started: () => say`${by} hands over to ${about}: ${detail}`,
    score_corrected: () => say`${about} told an impossible score (${detail})`,
    storage_failed: () => say`${by}: storage failed: ${detail}`,
    callback_failed: () => say`${by}: a callback failed: ${detail}`,
    member_joined: () => say`${row.name ? named : about} joined`,
    member_lost: () => (refuses(row) ? say`${about} is gone, last heard ${duration(row.value)} before`
      : say`${about} has not been heard for ${duration(row.value)}`),
    member_moved: () => say`${about} moved to ${detail}`,
    stolen: () => say`${about} took ${plural(count, "task")} from ${named}`,
    copied: () => say`${about} runs ${plural(count, "copy", "copies")} beside ${named}`,
    retried: () => say`${plural(count, "task")} of ${about} will run again: ${detail}`,
    reassigned: () => say`${plural(count, "task")} taken from ${about}: ${detail}`,
    task_failed: () => say`${plural(count, "task")} failed: ${detail}`,
    late_completion: () => say`${plural(count, "late result")} of ${about} refused`,
    fault: () => row.cause === "partitioned" ? parted(row) : !row.subject ? say`the network: ${detail}`
      : say`${by}: ${detail} ${row.subject !== row.node ? about : ""}`,
  };
  return (words[row.kind] ?? (() => say`${by}: ${row.kind} ${detail}`))();
}

/** The place of the first record from `at_us` on; `records` are in order of time. */
function firstSince(records, at_us) {
  let [low, high] = [0, records.length];
  while (low < high) {
    const middle = (low + high) >> 1;
    if (records[middle].at_us < at_us) low = middle + 1;
    else high = middle;
  }
  return low;
}

// --- what is known ---------------------------------------------------------------------------------------------------

/** All data received so far: members with their last scores, records, leaders, and the growth of counters. */
export class Model {
  constructor() {
    this.status = null;
    this.unanswered = null; // why no node told its status
    this.members = new Map();
    this.known = new Map(); // names, including those of former members
    this.rows = [];
    this.marks = [];
    this.missing = new Map(); // who is not heard, since when, and whether its port refuses connections
    this.reigns = [];
    this.sides = [];
    this.ranks = new Map(); // which place in line those had that stood for a term
    this.changes = new Map(); // how long each leader's term began after what happened to the last leader
    this.counted = [];
    this.skew_ms = null;
    this.controls = null; // what the owner's own page knows of the nodes, and can do to them
  }

  apply(message) {
    if (message.first) Object.assign(this, new Model());
    const apart = String(this.controls?.apart);
    if (message.controls) this.controls = message.controls;
    const rows = (message.rows ?? []).filter((row) => !UNLISTED.has(row.kind));
    for (const row of rows) this.addRow(row);
    rows.sort((a, b) => a.at_us - b.at_us); // they come node by node
    if (rows.some((row) => MARKS.has(row.kind)) || String(this.controls?.apart) !== apart) this.follow();
    const [names, voters] = [this.known.size, this.status?.voters];
    if (message.status) this.addStatus(message.status);
    // Terms have the names of their leaders, and these need a majority of the voters.
    if (this.known.size !== names || this.status?.voters !== voters) this.follow();
    this.rows.sort((a, b) => a.at_us - b.at_us);
    this.rows.splice(0, Math.max(0, this.rows.length - KEPT_ROWS));
    for (const id of this.known.keys()) {
      if (this.known.size <= KEPT_NAMES) break;
      if (!this.members.has(id)) this.known.delete(id);
    }
    return rows;
  }

  addStatus(status) {
    this.unanswered = status.error ?? null;
    if (status.error) return;
    const leaderless = !status.leader_node;
    const from_leader = status.members.some((member) => member.load);
    const there = new Set();
    const names = new Set(status.members.filter((member) => member.alive).map((member) => member.name));
    for (const member of status.members) {
      // A voter keeps its seat when its node is gone. A new node with the same name may not have the seat yet.
      if (!member.alive && names.has(member.name)) continue;
      there.add(member.id);
      const known = this.members.get(member.id);
      if (known && !member.alive && !member.slots) Object.assign(member, { x: known.x, y: known.y, slots: known.slots });
      // Only the leader reports all nodes; otherwise the last known figures stay.
      const figures = from_leader || !known ? {} : { score: known.score, load: known.load, synthetic: known.synthetic,
        alive: member.alive && (known.alive || leaderless), draining: known.draining, queued: known.queued,
        running: known.running };
      this.members.set(member.id, { ...known, ...member, ...figures });
      this.known.set(member.id, member.name);
    }
    if (this.status?.leader_node !== status.leader_node) this.led_us = this.now_us();
    this.status = status;
    const now = performance.now() / 1000;
    for (const [id, member] of this.members) {
      if (there.has(id)) member.gone_at = undefined;
      // A former member is shown as gone for a while, unless another member has its name.
      else if (names.has(member.name) || (member.gone_at ??= now) < now - GONE_S) this.members.delete(id);
      else Object.assign(member, { alive: false, queued: 0, running: 0 });
    }
    this.counted.push({ at: now, counters: status.counters });
    while (this.counted.length > 2 && now - this.counted[1].at > RATE_WINDOW_S) this.counted.shift();
  }

  addRow(row) {
    const late = row.at_us / 1000 - Date.now();
    this.skew_ms = this.skew_ms === null ? Math.max(0, late) : Math.max(this.skew_ms, late, 0);
    if (!this.known.has(row.node)) this.known.set(row.node, row.node_name);
    const told = ["member_joined", "member_lost"].includes(row.kind) ? row.name : "";
    if (told && !this.known.has(row.subject)) this.known.set(row.subject, told);
    if (MARKS.has(row.kind)) this.marks.push(row);
    if (row.kind === "campaigned") this.ranks.set(`${row.node} ${row.term}`, row.rank);
    if (this.ranks.size > KEPT_NAMES) this.ranks.delete(this.ranks.keys().next().value);
    if ((POLL.has(row.kind) && this.pollAgain(row)) || (DOUBT.has(row.kind) && this.doubtAgain(row))) return;
    const alike = (known) => known.kind === row.kind && known.subject === row.subject && known.detail === row.detail
      && row.at_us - known.since_us < ALIKE_US;
    const known = MANY.has(row.kind) ? this.rows.slice(-LOOK_BACK).find(alike) : undefined;
    if (known) {
      known.count += row.count ?? 1;
      known.at_us = Math.max(known.at_us, row.at_us);
    } else {
      this.rows.push({ ...row, count: row.count ?? 1, since_us: row.at_us });
    }
  }

  /** A voter without a majority polls again and again: that is one line, so that it does not bury who died. */
  pollAgain(row) {
    const same = (known) => POLL.has(known.kind) && known.node === row.node && known.term === row.term;
    const known = this.rows.findLast(same);
    if (!known) return false;
    const lost = row.kind === "poll_lost";
    if (lost) Object.assign(known, { kind: row.kind, detail: row.detail, count: (known.lost ?? 0) + 1 });
    if (lost) known.lost = known.count;
    return true;
  }

  /** Such voters also lose and hear each other again and again. */
  doubtAgain(row) {
    const known = this.rows.findLast((old) => old.kind === row.kind && old.node === row.node && old.subject === row.subject
      && old.term === row.term);
    if (!known || row.at_us - (known.last_us ?? known.at_us) > REPEATED_US) return false;
    Object.assign(known, { count: known.count + 1, last_us: row.at_us });
    return true;
  }

  /** Who is not heard at present, by the records of those that missed it. */
  findMissing() {
    this.missing.clear();
    for (const mark of this.marks) {
      this.missing.delete(mark.node);
      if (mark.kind === "false_suspicion" || mark.kind === "member_joined") this.missing.delete(mark.subject);
      if (mark.kind !== "suspected" && mark.kind !== "member_lost") continue;
      // Only a member can be lost: the node was heard after an earlier suspicion, though its own records may be gone.
      const known = mark.kind === "suspected" ? this.missing.get(mark.subject) : undefined;
      const since_us = known?.since_us ?? mark.at_us - mark.value * 1e6;
      this.missing.set(mark.subject, { since_us, refuses: refuses(mark) });
    }
  }

  /** All partitions so far: from when on the nodes were divided into which sides, as names; no sides without any. */
  findPartitions() {
    const whole = (mark) => !mark.subject || mark.subject === mark.node;
    const found = [];
    let cuts = [];
    const add = (at_us) => {
      const sides = divide(cuts);
      found.push({ at_us, sides: sides.length > 1 ? sides : [] });
    };
    for (const mark of this.marks) {
      if (mark.kind !== "fault") continue;
      const cut = mark.cause === "partitioned" ? mark.groups : null;
      if (!cut && !(mark.cause === "healed" && whole(mark))) continue;
      // When one of several nodes is connected again, the record tells the cuts that are left.
      cuts = !cut ? [] : separates(cuts, cut) ? [cut] : [...cuts, cut];
      add(mark.at_us);
    }
    const apart = this.controls?.apart ?? [];
    const names = [...this.members.values()].map(({ name }) => name);
    for (const name of apart) cuts.push([[name], names.filter((other) => other !== name)]);
    if (apart.length > 0) add(this.now_us());
    return found;
  }

  /** The number of the side on which a node is, or -1. */
  sideOf(id) {
    return sideIn(this.sides, this.name(id));
  }

  /** Who believes that it leads, though another side may have a leader. */
  get believers() {
    return this.reigns.filter((reign) => reign.believed_us === Infinity);
  }

  /** The leaders over time. Computed again each time, since records of several nodes arrive in any order. */
  follow() {
    this.marks.sort((a, b) => a.at_us - b.at_us);
    this.marks.splice(0, Math.max(0, this.marks.length - KEPT_MARKS));
    const wins = new Map();
    for (const row of this.marks) {
      if (row.kind === "became_leader") wins.set(row.term, row);
      // A leader's own record may have died with it. Those that followed it know who led, and when at the latest.
      else if (row.kind === "followed" && !wins.has(row.term)) wins.set(row.term, { ...row, node: row.subject });
    }
    const led = [...wins.values()].sort((a, b) => a.term - b.term);
    this.findMissing();
    const partitions = this.findPartitions();
    this.sides = partitions.at(-1)?.sides ?? [];
    const downs = this.marks.filter((mark) => mark.kind === "fault" && DOWN.has(mark.cause));
    this.changes.clear();
    this.reigns = led.map((row, index) => {
      const next = led[index + 1];
      const lost = this.lost(row, next);
      if (next && lost && next.node !== row.node) {
        const after_s = Math.max(0, next.at_us - lost.at_us) / 1e6;
        this.changes.set(`${next.node} ${next.term}`, { old: row.node, how: lost.how, after_s });
      }
      const until_us = next ? Math.max(row.at_us, Math.min(lost?.at_us ?? next.at_us, next.at_us)) : null;
      return { node: row.node, name: this.name(row.node), term: row.term, from_us: row.at_us, until_us,
        missed_us: lost?.at_us ?? null, lost, believed_us: this.believedUntil(row, next, until_us),
        lapses: this.lapses(row, until_us, partitions, downs) };
    });
  }

  /**
   * When the leader of `reign` had no majority for long and led on afterwards, as pairs of times. No record says so; it
   * follows from the voters that missed it, that it lost, that were down or behind a partition.
   */
  lapses(reign, until_us, partitions, downs) {
    const voters = [...this.members.values()].filter((member) => member.voter && member.id !== reign.node);
    const steps = [];
    const step = (at_us, node, why, away) => steps.push({ at_us: Math.max(at_us, reign.at_us), node, why, away });
    for (const mark of downs) step(mark.at_us, mark.subject, "down", DOWN.get(mark.cause));
    for (let place = firstSince(this.marks, reign.at_us); place < this.marks.length; place += 1) {
      const mark = this.marks[place];
      if (until_us !== null && mark.at_us >= until_us) break;
      const heard_us = mark.at_us - mark.value * 1e6;
      const about = mark.subject === reign.node;
      const heard = about && (mark.kind === "false_suspicion" || mark.kind === "followed");
      if (mark.kind === "suspected" && about && mark.term >= reign.term) step(heard_us, mark.node, "missed", true);
      for (const why of heard ? ["missed", "lost"] : []) step(mark.at_us, mark.node, why, false);
      const lost = mark.kind === "member_lost" && mark.node === reign.node && heard_us >= reign.at_us;
      if (lost) step(heard_us, mark.subject, "lost", true);
      if (mark.kind === "member_joined") step(mark.at_us, mark.subject, "lost", false);
    }
    // The one before the reign may be in force still.
    for (const { at_us, sides } of partitions.slice(Math.max(0, firstSince(partitions, reign.at_us) - 1))) {
      if (until_us !== null && at_us >= until_us) break;
      const own = sideIn(sides, this.name(reign.node));
      for (const { id, name } of voters) step(at_us, id, "cut", own >= 0 && ![-1, own].includes(sideIn(sides, name)));
    }
    const need = Math.floor((this.status?.voters ?? 0) / 2) + 1;
    const away = new Map([[reign.node, new Set()], ...voters.map(({ id }) => [id, new Set()])]);
    const found = [];
    let since_us = null;
    for (const { at_us, node, why, away: gone } of steps.sort((a, b) => a.at_us - b.at_us)) {
      if (until_us !== null && at_us >= until_us) break;
      if (gone) away.get(node)?.add(why);
      else away.get(node)?.delete(why);
      const there = [...away.values()].filter((reasons) => reasons.size === 0).length;
      if (there < need || away.get(reign.node).size > 0) since_us ??= at_us;
      else if (since_us !== null) {
        if (at_us - since_us >= LAPSE_US) found.push([since_us, at_us]);
        since_us = null;
      }
    }
    return found;
  }

  /** Until when a leader that was cut off went on to believe that it leads; null if it did not. */
  believedUntil(reign, next, until_us) {
    const ended = this.marks.find((mark) => mark.kind === "stepped_down" && mark.node === reign.node
      && mark.at_us >= reign.at_us);
    if (ended) return until_us !== null && ended.at_us > until_us + BELIEF_US ? ended.at_us : null;
    const dead = this.missing.get(reign.node)?.refuses;
    const apart = this.sideOf(reign.node) >= 0 && (!next || this.sideOf(reign.node) !== this.sideOf(next.node));
    return apart && !dead && !this.marks.some((mark) => mark.kind === "followed" && mark.node === reign.node
      && mark.at_us > reign.at_us) ? Infinity : null;
  }

  /** When and how the leader of `reign` was lost before `next` led, or is being lost now; null if it was not. */
  lost(reign, next) {
    const suspected = new Map();
    let handover = null;
    let ended = null;
    for (const mark of this.marks) {
      if (mark.at_us < reign.at_us) continue;
      if (next && mark.at_us > next.at_us) break;
      const doubts = mark.subject === reign.node;
      if (mark.kind === "suspected" && doubts) suspected.set(mark.node, mark);
      // Whoever hears the leader again was wrong, and its suspicion says nothing about the end of the leader.
      if (mark.kind === "false_suspicion" && doubts) suspected.delete(mark.node);
      if (mark.node !== reign.node) continue;
      if (mark.kind === "handover_started") handover = mark;
      if (mark.kind === "stepped_down") ended = mark;
    }
    if (handover && next && handover.subject === next.node) {
      return { at_us: handover.at_us, how: "began to hand over", mark: handover };
    }
    const doubt = suspected.get(next?.node) ?? suspected.values().next().value;
    // A suspicion begins with the last sign of life, not with its record.
    if (doubt) return { at_us: doubt.at_us - doubt.value * 1e6, how: "was last heard", mark: doubt };
    return ended ? { at_us: ended.at_us, how: "stepped down", mark: ended } : null;
  }

  /** What a member is at present. */
  standing(member) {
    return ailment(this, member) ?? (member.draining ? "draining" : this.leader?.id === member.id ? "leader"
      : member.voter ? "voter" : "worker");
  }

  get leader() {
    return this.status ? this.members.get(this.status.leader_node) ?? null : null;
  }

  /** The tasks that are due and have not started, at the leader or in the queue of a node. */
  get waiting() {
    const { pending = 0, delayed = 0 } = this.status?.counters ?? {};
    const queued = sum([...this.members.values()].map((member) => member.queued ?? 0));
    return { count: Math.max(0, pending - delayed) + queued, queued, delayed };
  }

  /** True if the load of some node is given, not measured. */
  get synthetic() {
    return [...this.members.values()].some((member) => member.synthetic);
  }

  name(id) {
    return this.known.get(id) ?? (id ? `${id.slice(0, 6)}…` : "nobody");
  }

  byName(name) {
    for (const member of this.members.values()) if (member.name === name) return member;
    return null;
  }

  /** The recent growth of a counter per second. */
  rate(counter) {
    const [first, last] = [this.counted[0], this.counted.at(-1)];
    if (!first || last.at - first.at < 0.2) return 0;
    return Math.max(0, (last.counters[counter] - first.counters[counter]) / (last.at - first.at));
  }

  /** The cluster's clock, in microseconds. */
  now_us() {
    return (Date.now() + (this.skew_ms ?? 0)) * 1000;
  }
}

// --- the head: who leads, how it stands ------------------------------------------------------------------------------

function head() {
  const badge = make("span", { class: "hst-dot" });
  const leader = make("strong", { class: "hst-leader", "aria-live": "polite" });
  const term = make("span", { class: "hst-chip" });
  const quorum = make("span", { class: "hst-chip" });
  const link = make("span", { class: "hst-chip hst-link", role: "status" });
  const element = make("header", { class: "hst-head" },
    make("span", { class: "hst-word", text: "hustings" }),
    make("span", { class: "hst-reign" }, badge, leader), term, quorum, link);
  const sides = make("ul", { class: "hst-sides", hidden: true, "aria-label": "sides of a partition" });

  function showSides(model) {
    sides.hidden = model.sides.length === 0;
    const voters = [...model.members.values()].filter((member) => member.voter);
    const told = model.sides.map((side, index) => {
      const count = voters.filter((member) => side.includes(member.name)).length;
      const leads = side.includes(model.leader?.name) ? say`; ${quote(model.leader.name)} leads` : [];
      const believers = model.believers.filter(({ name }) => side.includes(name) && name !== model.leader?.name);
      const believe = believers.flatMap(({ name }) => say`; ${quote(name)} believes that it leads`);
      return make("li", { "data-side": isMost(side, model.sides) ? null : index % SIDES }, ...sideText(side, model.sides),
        `: ${count} of ${plural(model.status.voters, "voter")}`, ...leads, ...believe);
    });
    if (sides.textContent !== told.map((side) => side.textContent).join("")) sides.replaceChildren(...told);
  }

  return {
    elements: [element, sides],
    link(state) {
      setText(link, state);
      link.dataset.state = state;
    },
    update(model) {
      const { status, leader: who } = model;
      if (!status) return;
      const ready = who && status.leader_ready;
      setParts(leader, who ? say`${quote(who.name)} leads` : ["nobody leads"]);
      paint(badge, who?.name ?? null);
      element.dataset.led = ready ? "yes" : "no";
      setText(term, `term ${status.term}`);
      const need = Math.floor(status.voters / 2) + 1;
      setText(quorum, status.voters
        ? `${status.voters_reachable} of ${plural(status.voters, "voter")}, need ${need}` : "no voters known");
      quorum.dataset.state = status.voters_reachable >= need ? "well" : "ill";
      showSides(model);
    },
  };
}

// --- the ribbon: who led when ----------------------------------------------------------------------------------------

function ribbon() {
  const picture = draw("svg", { class: "hst-ribbon", viewBox: "0 0 1000 28", preserveAspectRatio: "none",
    role: "img", "aria-label": "who led in the last two minutes" });
  const legend = make("div", { class: "hst-ribbon-legend" });
  const hint = make("span", { class: "hst-hint", text: "last 2 minutes; red: nobody; thin: believed that it led" });
  return {
    element: panelOf("hst-led", "Who led", [hint], picture, legend),
    update(model) {
      const now = model.now_us();
      const begin = now - RIBBON_S * 1e6;
      const x = (us) => Math.max(0, Math.min(1000, (1000 * (us - begin)) / (RIBBON_S * 1e6)));
      const shown = model.reigns.filter((reign) => Math.max(reign.until_us ?? now, reign.believed_us ?? 0) > begin);
      const { leader } = model;
      if (leader && !shown.some((reign) => reign.node === leader.id && reign.until_us === null)) {
        // Its election is too long ago for the history.
        const [node, term] = [leader.id, model.status.term];
        shown.push({ node, name: leader.name, term, from_us: model.led_us, until_us: null });
      }
      const parts = [];
      const beliefs = [];
      let last = null;
      for (const reign of shown) {
        // Without its majority a leader ends although nobody misses it.
        const over = reign.missed_us ?? (leader ? now : model.led_us);
        const until = reign.until_us ?? (leader?.id === reign.node ? now : over);
        if (last !== null && reign.from_us > last) parts.push(gap(x(last), x(reign.from_us)));
        if (until > begin) parts.push(bar(reign, reign.from_us, until, `term ${reign.term}: ${reign.name}`));
        const is_right = leader?.id === reign.node && reign.until_us === null;
        const words = `believed that it led, term ${reign.term}: ${reign.name}`;
        for (const [from, to] of reign.lapses ?? []) {
          if (to < begin) continue;
          parts.push(gap(x(from), x(to)));
          beliefs.push(bar(reign, from, to, words, "hst-belief"));
        }
        if (reign.believed_us && !is_right) {
          beliefs.push(bar(reign, until, Math.min(reign.believed_us, now), words, "hst-belief"));
        }
        last = until;
      }
      if (last !== null && last < now) parts.push(gap(x(last), 1000));
      picture.replaceChildren(...parts, ...beliefs);
      const names = [...new Set(shown.map((reign) => reign.name))];
      const key = names.join("\n");
      if (legend.dataset.key !== key) {
        legend.dataset.key = key;
        legend.replaceChildren(...names.map((name) => make("span", {},
          make("i", { class: "hst-dot", ...coloured(name) }), quote(name))),
        ...(names.length ? [] : ["nobody has led in this time"]));
      }

      function bar(reign, from, to, title, look = "") {
        const [y, height] = look ? [19, 8] : [2, 24];
        return draw("rect", { x: x(from), y, height, class: `hst-fill ${look}`, ...coloured(reign.name),
          width: Math.max(1, x(to) - x(from)) }, draw("title", { text: title }));
      }
    },
  };

  // Very short times are drawn wider, so that they are visible.
  function gap(from, to) {
    const width = Math.max(3, to - from);
    return draw("rect", { x: to - width, y: 0, width, height: 28, class: "hst-gap" });
  }
}

// --- the map: nodes where they stand, and what passes between them -----------------------------------------------------

/** One unit of the map is one pixel, so that its text has the normal size at any width. */
function frameOf(width) {
  const height = Math.round(Math.max(300, Math.min(520, width * 0.56, innerHeight - AROUND_MAP)));
  return { width, height };
}

/** The centres of cells of this size, at the members' positions or else in a ring. */
function spread(members, positioned, width, height, size) {
  const [across, down] = [width - CELL.width * size, height - CELL.height * size];
  if (!positioned) {
    const radius = members.length > 1 ? 0.5 : 0;
    return members.map((_, index) => {
      const angle = (2 * Math.PI * index) / members.length;
      return { x: width / 2 + radius * Math.min(across, 2.2 * down) * Math.sin(angle),
        y: height / 2 - radius * down * Math.cos(angle) };
    });
  }
  const range = (values) => [Math.min(...values), Math.max(...values)];
  const [left, right] = range(members.map(({ x }) => x));
  const [low, high] = range(members.map(({ y }) => y));
  const scale = Math.min(across / (right - left), down / (high - low));
  return members.map(({ x, y }) => ({ x: width / 2 + scale * (x - (left + right) / 2),
    y: height / 2 - scale * (y - (low + high) / 2) }));
}

const near = (a, b, across, down) => Math.abs(a.x - b.x) < across && Math.abs(a.y - b.y) < down;

/**
 * Gives each node a cell that overlaps no other. To that end the nodes shrink, then the map grows
 * taller, and as a last resort each node takes the nearest free cell of a grid.
 */
function placeAll(members, { width, height: usual }) {
  const positioned = members.some(({ x, y }) => x !== members[0].x || y !== members[0].y);
  const placed = (cells, size, height, hint) => ({ height, hint,
    places: new Map(cells.map(({ x, y }, index) =>
      [members[index].id, { x, y: y + (CELL.top - CELL.height / 2) * size, size }])) });
  const tries = SIZES.map((size) => [size, usual]);
  for (let height = usual + 10; height <= TALLEST_MAP; height += 10) {
    tries.push([CROWDED_SIZE, height]);
  }
  for (const [size, height] of positioned || members.length <= MOST_IN_RING ? tries : []) {
    const cells = spread(members, positioned, width, height, size);
    const overlap = (a, b) => a !== b && near(a, b, CELL.width * size, CELL.height * size);
    if (cells.some((a) => cells.some((b) => overlap(a, b)))) continue;
    const hint = positioned ? "where they stand" : "in a ring: all have the same position";
    return placed(cells, size, height, hint);
  }
  const columns = Math.max(1, Math.floor(width / (CELL.width * CROWDED_SIZE)));
  const pitch = CELL.height * CROWDED_SIZE;
  // Without spare cells, the last nodes would be far from their positions.
  const rows = !positioned ? Math.ceil(members.length / columns)
    : Math.max(Math.ceil((1.1 * members.length) / columns), Math.min(members.length, 7));
  const free = Array.from({ length: rows * columns }, (_, index) => ({
    x: ((index % columns) + 0.5) * (width / columns),
    y: (Math.floor(index / columns) + 0.5) * pitch }));
  const takeNearest = ({ x, y }) => {
    const distances = free.map((cell) => Math.round(Math.hypot(cell.x - x, cell.y - y)));
    return free.splice(distances.indexOf(Math.min(...distances)), 1)[0];
  };
  const cells = positioned
    ? spread(members, true, width, rows * pitch, CROWDED_SIZE).map(takeNearest)
    : free.slice(0, members.length);
  return placed(cells, CROWDED_SIZE, rows * pitch,
    positioned ? "near their positions, moved apart" : "in rows: all have the same position");
}

const stateOf = (standing) => (BROKEN.has(standing) ? "gone" : standing === "leader" ? "leads" : "well");

function nodeFigure(member) {
  const r = 30;
  const turn = 2 * Math.PI * r;
  const score = draw("circle", { r, class: "hst-score", "stroke-dasharray": `0 ${turn}`, transform: "rotate(-90)" });
  const name = draw("text", { class: "hst-name", y: 5, text: member.name });
  const crown = draw("path", { class: "hst-crown", d: "M-15 -39 -17 -53 -7 -46 0 -56 7 -46 17 -53 15 -39Z" });
  const slots = draw("rect", { class: "hst-slots", x: -26, y: 40, height: 6, width: 0, rx: 3 });
  const figures = draw("text", { class: "hst-figures", y: 61 });
  const queue = draw("text", { class: "hst-figures", y: 78 });
  const title = draw("title");
  const group = draw("g", { class: "hst-node" }, title,
    draw("circle", { r: 46, class: "hst-halo" }),
    draw("circle", { r: 42, class: "hst-pulse" }), draw("circle", { r: 24, class: "hst-core" }),
    draw("circle", { r, class: "hst-track" }), score, crown, name,
    draw("rect", { class: "hst-slot-track", x: -26, y: 40, height: 6, width: 52, rx: 3 }), slots,
    figures, queue);
  return {
    group,
    update(now, place, standing, side) {
      group.setAttribute("transform", `translate(${place.x.toFixed(1)} ${place.y.toFixed(1)}) scale(${place.size})`);
      paint(group, now.name);
      group.dataset.state = stateOf(standing);
      if (side < 0) delete group.dataset.side;
      else group.dataset.side = side % SIDES;
      group.dataset.name = now.name;
      group.dataset.seat = now.voter ? "voter" : "worker";
      const ratio = Math.max(0, Math.min(1, now.score));
      score.setAttribute("stroke-dasharray", `${(ratio * turn).toFixed(1)} ${turn.toFixed(1)}`);
      setLabel(name, shorten(now.name, NAME_ROOM), 45);
      const busy = Math.min(1, now.running / Math.max(1, now.slots));
      slots.setAttribute("width", (52 * busy).toFixed(1));
      const [works, room] = [!BROKEN.has(standing), CELL.width - 8];
      setLabel(figures, works ? `${now.running}/${now.slots} running` : standing, room);
      setLabel(queue, works && now.queued > 0 ? `${whole.format(now.queued)} queued` : "", room);
      const scored = works ? `${now.synthetic ? "synthetic " : ""}score ${now.score.toFixed(2)}, ` : "";
      setText(title, `${standing}, ${scored}${now.address}: ${now.name}`);
    },
    flash(kind) {
      group.classList.remove(`hst-${kind}`);
      void group.getBoundingClientRect(); // restarts the animation
      group.classList.add(`hst-${kind}`);
      setTimeout(() => group.classList.remove(`hst-${kind}`), 1600);
    },
  };
}

function map() {
  const arrows = draw("g", { class: "hst-arrows" });
  const nodes = draw("g");
  const tips = ["assign", "steal", "vote", "hand"].map((kind) => draw("marker", { id: `hst-tip-${kind}`, viewBox: "0 0 8 8",
    refX: 6, refY: 4, markerUnits: "userSpaceOnUse", markerWidth: 14, markerHeight: 14, orient: "auto" },
  draw("path", { d: "M0 0 8 4 0 8Z", class: `hst-a-${kind} hst-tip` })));
  let frame = frameOf(800);
  const picture = draw("svg", { class: "hst-map", viewBox: `0 0 ${frame.width} ${frame.height}`, role: "img",
    "aria-label": "the nodes where they stand; the table below says the same" }, draw("defs", {}, ...tips), arrows, nodes);
  const hint = make("span", { class: "hst-hint" });
  const ring = make("span", { text: "ring: score" });
  const key = make("ul", { class: "hst-key" },
    make("li", {}, make("i", { class: "hst-k-ring" }), ring),
    make("li", {}, make("i", { class: "hst-k-bar" }), "bar: slots in use"),
    make("li", {}, make("i", { class: "hst-k-assign" }), "assignment"),
    make("li", {}, make("i", { class: "hst-k-steal" }), "steal"),
    make("li", {}, make("i", { class: "hst-k-vote" }), "vote"),
    make("li", {}, make("i", { class: "hst-k-hand" }), "handover"));
  const element = panelOf("hst-mapped", "Nodes", [hint], picture, key);
  const figures = new Map();
  const ways = new Map();
  let places = new Map();
  let latest = null;
  let assigned = { term: null, counts: new Map() };
  new ResizeObserver(() => {
    const width = Math.round(picture.clientWidth);
    if (width < 80 || width === frame.width) return;
    frame = frameOf(width);
    if (latest) panel.update(latest);
  }).observe(element);

  /** Writes `text` on an arrow, outside of all cells and other such texts, or else not at all. */
  function labelArrow(group, path, text) {
    const half = (words) => 6.5 * words.length;
    const taken = [
      ...[...places.values()].map(({ x, y, size }) => ({ x, across: (CELL.width * size) / 2,
        y: y + (CELL.height / 2 - CELL.top) * size, down: (CELL.height * size) / 2 })),
      ...[...arrows.querySelectorAll("text")].map((other) => ({ x: Number(other.getAttribute("x")),
        y: Number(other.getAttribute("y")), across: half(other.textContent), down: 11 }))];
    const { width, height } = picture.viewBox.baseVal;
    const centre = { x: width / 2, y: height / 2 };
    const spot = [0.5, 0.6, 0.4, 0.7, 0.3, 0.8, 0.2]
      .map((share) => path.getPointAtLength(share * path.getTotalLength()))
      .filter((at) => near(at, centre, centre.x - half(text), centre.y - 11))
      .find((at) => !taken.some((box) => near(at, box, box.across + half(text), box.down + 11)));
    if (spot) group.append(draw("text", { x: spot.x, y: spot.y, dy: 6, text }));
  }

  /** One arrow for each direction; a repeated event uses it again. */
  function arrow(kind, from, to, count) {
    const [a, b] = [places.get(from), places.get(to)];
    if (!a || !b || from === to) return;
    const [dx, dy] = [b.x - a.x, b.y - a.y];
    const length = Math.hypot(dx, dy) || 1;
    const [ux, uy] = [dx / length, dy / length];
    const blocked = [...places.values()].some(({ x, y }) => {
      const [along, aside] = [(x - a.x) * ux + (y - a.y) * uy, (y - a.y) * ux - (x - a.x) * uy];
      return along > 1 && along < length - 1 && Math.abs(aside) < 36 * a.size;
    });
    const usual = length * { steal: 0.18, hand: -0.14, assign: 0, vote: 0.06 }[kind];
    // An arrow through a third node would seem to begin there. If there is room, it passes above,
    // where no labels are.
    const detour = 0.45 * length;
    const above = a.y + b.y > detour + 40;
    const bend = blocked ? ((ux > 0) === above ? -detour : detour) + usual / 4 : usual;
    const [mx, my] = [(a.x + b.x) / 2 - uy * bend, (a.y + b.y) / 2 + ux * bend];
    const edge = ({ x, y }, room) => {
      const share = room / Math.hypot(mx - x, my - y);
      return [x + (mx - x) * share, y + (my - y) * share];
    };
    const [[x1, y1], [x2, y2]] = [edge(a, 36 * a.size), edge(b, 36 * a.size + 6)];
    const path = draw("path", { class: "hst-way", d: `M${x1} ${y1}Q${mx} ${my} ${x2} ${y2}`, pathLength: 100,
      "marker-end": `url(#hst-tip-${kind})` });
    const group = draw("g", { class: `hst-arrow hst-a-${kind}` }, path);
    const way = `${kind} ${from} ${to}`;
    if (ways.has(way)) group.classList.add("hst-again");
    ways.get(way)?.remove();
    if (count) labelArrow(group, path, whole.format(count));
    ways.set(way, group);
    arrows.append(group);
    while (arrows.childElementCount > MOST_ARROWS) arrows.firstElementChild.remove();
    setTimeout(() => {
      group.remove();
      if (ways.get(way) === group) ways.delete(way);
    }, kind === "hand" ? 4000 : 2200);
  }

  /** Assignments are too many for the history, so they are read from the growth of each node's count. */
  function showAssignments({ leader, status }) {
    const counted = status.members.filter((member) => member.load);
    for (const { id, assignments } of assigned.term === status.term && leader ? counted : []) {
      const count = assignments - (assigned.counts.get(id) ?? assignments);
      if (count > 0 && id === leader.id) figures.get(id)?.flash("takes");
      else if (count > 0 && counted.length <= MOST_IN_RING) arrow("assign", leader.id, id, count);
    }
    assigned = { term: status.term, counts: new Map(counted.map(({ id, assignments }) => [id, assignments])) };
  }

  const panel = {
    element,
    update(model) {
      const members = [...model.members.values()].sort(byName);
      if (members.length === 0) return;
      setText(ring, model.synthetic ? "ring: score, from a synthetic load" : "ring: score");
      latest = model;
      const placed = placeAll(members, frame);
      places = placed.places;
      setText(hint, placed.hint);
      const box = `0 0 ${frame.width} ${placed.height}`;
      if (picture.getAttribute("viewBox") !== box) picture.setAttribute("viewBox", box);
      for (const member of members) {
        if (!figures.has(member.id)) {
          figures.set(member.id, nodeFigure(member));
          nodes.append(figures.get(member.id).group);
        }
        const side = model.sideOf(member.id);
        figures.get(member.id).update(member, places.get(member.id), model.standing(member),
          side >= 0 && isMost(model.sides[side], model.sides) ? -1 : side);
      }
      for (const [id, figure] of figures) {
        if (!model.members.has(id)) {
          figure.group.remove();
          figures.delete(id);
        }
      }
      showAssignments(model);
    },
    happen(rows, model) {
      for (const row of rows) {
        if (model.now_us() - row.at_us > OLD_NEWS_US) continue;
        const by = figures.get(row.node);
        if (row.kind === "stolen") arrow("steal", model.byName(row.name)?.id, row.subject, row.count ?? 1);
        if (row.kind === "voted") arrow("vote", row.node, row.subject);
        if (row.kind === "handover_started") arrow("hand", row.node, row.subject);
        if (row.kind === "suspected") by?.flash("doubts");
        if (row.kind === "polled" || row.kind === "campaigned") by?.flash("stands");
        if (row.kind === "became_leader") by?.flash("wins");
      }
    },
  };
  return panel;
}

// --- figures: what the cluster does ----------------------------------------------------------------------------------

function numbers() {
  const wanted = [
    ["waiting", "waiting", "", null], ["assigned", "assigned", "running or queued", null],
    ["succeeded", "succeeded", "per second", "succeeded"], ["steals", "stolen", "per second", "steals"],
    ["retries", "retries", "per second", "retries"], ["failed", "failed", "per second", "failed"],
    ["reassigned", "reassigned", "from lost nodes", null], ["late_completions", "late, refused", "never counted", null],
  ];
  const cells = wanted.map(([counter, title, under, rate]) => {
    const value = make("strong", { text: "–" });
    const note = make("small", { text: under });
    const cell = make("div", { class: "hst-figure", "data-counter": counter }, make("span", { text: title }), value,
      note);
    return { cell, update(model) {
      const waiting = counter === "waiting" ? model.waiting : null;
      const count = waiting?.count ?? model.status?.counters?.[counter] ?? 0;
      if (waiting) {
        const later = waiting.delayed > 0 ? `; ${whole.format(waiting.delayed)} more not due` : "";
        setText(note, `${whole.format(waiting.queued)} queued on nodes${later}`);
      }
      setText(value, whole.format(count));
      if (rate) setText(note, `${rateText(model.rate(rate))} per second`);
      cell.dataset.some = count > 0 ? "yes" : "no";
    } };
  });
  const element = make("section", { class: "hst-numbers", "aria-label": "tasks" }, ...cells.map(({ cell }) => cell));
  return { element, update: (model) => cells.forEach((cell) => cell.update(model)) };
}

// --- the table of nodes ----------------------------------------------------------------------------------------------

function table() {
  const body = make("tbody");
  const columns = ["node", "role", "score", "CPU free", "memory free", "running", "queued", "address"];
  const element = make("section", { class: "hst-panel hst-nodes" },
    scrolling("nodes", make("table", {}, headsOf(columns), body)));
  const lines = keyed(({ id }) => id, line);

  function line() {
    const dot = make("i", { class: "hst-dot" });
    const [name, role, score, cpu, memory, running, queued, address] = columns.map(() => make("td"));
    const label = quote("");
    name.append(dot, label);
    const bar = make("meter", { min: 0, max: 1, value: 0 });
    const figure = make("span");
    score.append(bar, figure);
    for (const cell of [cpu, memory, running, queued]) cell.className = "hst-right";
    address.className = "hst-soft";
    const row = make("tr", {}, name, role, score, cpu, memory, running, queued, address);
    return { element: row, update(member, model) {
      const standing = model.standing(member);
      paint(dot, member.alive ? member.name : null);
      setText(label, member.name);
      setText(role, standing);
      row.dataset.state = stateOf(standing);
      const works = !BROKEN.has(standing);
      bar.value = works ? Math.max(0, Math.min(1, member.score)) : 0;
      setText(figure, works ? `${member.score.toFixed(2)}${member.synthetic ? " (synthetic)" : ""}` : "–");
      setText(cpu, works && member.load ? percent(member.load.cpu_available) : "–");
      setText(memory, works && member.load ? percent(member.load.memory_available) : "–");
      setText(running, `${member.running} of ${member.slots}`);
      setText(queued, whole.format(member.queued));
      setText(address, member.address);
    } };
  }

  return {
    element,
    update: (model) => arrange(body, lines([...model.members.values()].sort(byName), model)),
  };
}

// --- what happened ---------------------------------------------------------------------------------------------------

function happenings() {
  const list = make("ol", { class: "hst-events" });
  const kinds = [["all", () => true], ["elections", (row) => ELECTION.has(row.kind)],
    ["tasks", (row) => MANY.has(row.kind)], ["members", (row) => !ELECTION.has(row.kind) && !MANY.has(row.kind)]];
  let chosen = "all";
  let latest = null;
  const buttons = kinds.map(([name]) => make("button", { type: "button", text: name, "aria-pressed": String(name === chosen),
    onclick() {
      chosen = name;
      buttons.forEach((button) => button.setAttribute("aria-pressed", button.textContent === chosen));
      list.dataset.key = "";
      if (latest) panel.update(latest);
    } }));
  const choice = make("div", { class: "hst-choice", role: "group", "aria-label": "which" }, ...buttons);
  const panel = {
    element: panelOf("hst-happened", "What happened", [choice], scrolling("what happened", list)),
    update(model) {
      latest = model;
      const wanted = kinds.find(([name]) => name === chosen)[1];
      const rows = model.rows.filter(wanted).slice(-120).reverse();
      const counts = rows.reduce((sum, row) => sum + row.count, 0);
      const changes = [...model.changes.values()].map((change) => change.after_s);
      const key = [chosen, rows.length, counts, rows[0]?.node, rows[0]?.seq, rows.at(-1)?.seq, ...changes].join();
      if (list.dataset.key === key) return;
      list.dataset.key = key;
      const items = rows.map((row) => make("li", { "data-kind": row.kind },
        make("time", { text: clock(row.at_us / 1000), datetime: new Date(row.at_us / 1000).toISOString() }),
        make("span", {}, ...sentence(row, (id) => model.name(id), model.changes.get(`${row.node} ${row.term}`)))));
      list.replaceChildren(...(items.length ? items : [make("li", { class: "hst-soft", text: "nothing yet" })]));
    },
  };
  return panel;
}

// --- all of it -------------------------------------------------------------------------------------------------------

/** Builds the view below `root` and keeps it up to date. Returns a function that stops it. */
export function mount(root, source) {
  const model = new Model();
  const [top, led, mapped, figures, nodes, happened] = [head(), ribbon(), map(), numbers(), table(), happenings()];
  const asked = work(source);
  const trouble = troubles(source, asked.sum);
  const [next, all] = [succession(source), terms()];
  const panels = [top, trouble, next, led, all, mapped, figures, nodes, happened, asked];
  root.classList.add("hst");
  const election = make("div", { class: "hst-grid" }, next.element,
    make("div", { class: "hst-main" }, mapped.element, figures.element, led.element, all.element, nodes.element),
    make("div", { class: "hst-side" }, happened.element));
  const [verdict, failures] = trouble.elements;
  root.replaceChildren(...top.elements, verdict, asked.element, failures, election);
  const views = ["Election", "Work"].map((text) => make("button", { type: "button", text, onclick: () => choose(text) }));
  top.elements[0].firstChild.after(make("nav", { class: "hst-choice hst-views", "aria-label": "view" }, ...views));
  function choose(view) {
    for (const button of views) button.setAttribute("aria-pressed", button.textContent === view);
    election.hidden = view === "Work";
    asked.show(election.hidden);
    source.remember?.(view);
  }
  choose(source.view ?? "Election");
  mapped.element.addEventListener("click", (event) => next.choose(event.target.closest(".hst-node")?.dataset.name));
  top.link("connecting");
  let due = false;
  const show = () => {
    due = false;
    panels.forEach((panel) => panel.update(model));
  };
  const later = () => {
    if (!due) {
      due = true;
      requestAnimationFrame(show);
    }
  };
  const stop = source.start({
    message(message) {
      const fresh = model.apply(message);
      later();
      requestAnimationFrame(() => mapped.happen(fresh, model));
      root.dataset.ready = model.status ? "yes" : "no";
    },
    link(state) {
      top.link(state);
      trouble.link(state);
    },
  });
  const ticking = setInterval(() => led.update(model), 500);
  return () => {
    clearInterval(ticking);
    asked.end();
    trouble.end();
    stop();
    root.replaceChildren();
  };
}

/** Where the other nodes of a cluster serve their pages, as far as they have said so. */
export class Pages {
  constructor() {
    this.known = new Map();
    this.members = [];
  }

  hear({ first, rows, status }) {
    if (first) this.known.clear();
    for (const row of rows ?? []) {
      // Only an address in figures: no name of a node leads to another site.
      const place = /^([0-9.]+|\[[0-9a-f:]+\]):([0-9]+)$/.exec(row.kind === "node_started" ? row.name : "");
      if (place) this.known.set(row.node, { host: place[1], port: place[2] });
    }
    if (status?.members) this.members = status.members;
  }

  /** The page of a living node other than that at `here`; null if there is none. */
  another(here) {
    for (const member of this.members) {
      const place = this.known.get(member.id);
      if (!member.alive || !place) continue;
      const everywhere = place.host === "0.0.0.0" || place.host === "[::]";
      const host = `${everywhere ? member.address.replace(/:[0-9]+$/, "") : place.host}:${place.port}`;
      if (host !== here.replace("localhost", "127.0.0.1")) return `http://${host}/`;
    }
    return null;
  }
}

/** The secret of whoever started the cluster. It came behind the address's #, and goes from there into this tab alone. */
function ownersKey() {
  const given = /^#key=([\w-]+)$/.exec(location.hash)?.[1];
  if (given) {
    sessionStorage.setItem("hustings-key", given);
    history.replaceState(null, "", location.pathname);
  }
  return given ?? sessionStorage.getItem("hustings-key");
}

async function fetchJson(address, options) {
  const answer = await fetch(address, options);
  if (!answer.ok) throw new Error((await answer.text()).trim());
  return answer.json();
}

/** The node that served this page. If it dies, the page of another node goes on. */
function pageSource() {
  const pages = new Pages();
  const key = ownersKey();
  let failures = 0;
  return {
    view: location.hash === "#work" ? "Work" : null,
    remember: (view) => history.replaceState(null, "", view === "Work" ? "#work" : location.pathname),
    act: key && (async (action, node) => {
      const headers = { "Content-Type": "application/json", "X-Hustings-Key": key };
      return fetchJson("/act", { method: "POST", headers, body: JSON.stringify({ action, node }) });
    }),
    start({ message, link }) {
      const events = new EventSource("/events");
      events.onopen = () => {
        failures = 0;
        link("live");
      };
      events.onmessage = (event) => {
        const news = JSON.parse(event.data);
        pages.hear(news);
        message(news);
      };
      events.onerror = () => {
        link(events.readyState === EventSource.CLOSED ? "ended" : "reconnecting");
        failures += 1;
        // The first failure is the end of the stream; at the second the node does not answer.
        const next = failures > 1 ? pages.another(location.host) : null;
        if (next) location.replace(next + location.hash);
      };
      return () => events.close();
    },
    ask: (what, parameters) => fetchJson(`/${what}?${new URLSearchParams(parameters)}`),
  };
}

/**
 * The kernel of a notebook, through its widget's messages. While a cell runs, the kernel answers no ping, but its thread
 * still sends news. If these stop too, it has died, or a computation keeps Python's lock; a view cannot tell which.
 */
function widgetSource(widget) {
  const asked = new Map();
  let heard = false;
  let next = 0;
  let state = "connecting";
  return {
    start({ message, link }) {
      let [pinged_at, told_at] = [Date.now(), 0];
      const judge = () => {
        const isOld = (at) => Date.now() - at > KERNEL_PATIENCE_MS;
        if (state === "ended") return;
        if (pinged_at !== null && isOld(pinged_at)) state = isOld(told_at) ? KERNEL_SILENT : KERNEL_BUSY;
        else if (heard) state = "live";
        link(state);
      };
      const hear = (content) => {
        told_at = Date.now();
        if (content.type === "pong" || !heard) pinged_at = null;
        if (content.type === "news") {
          heard = true;
          message(content.news);
        } else if (content.type === "ended") {
          state = "ended";
          link(state);
        } else if (content.type === "answer") {
          const waiting = asked.get(content.number);
          asked.delete(content.number);
          if (content.problem) waiting?.reject(new Error(content.problem));
          else waiting?.resolve(content.answer);
        }
        judge();
      };
      // While a cell runs its kernel hears nothing, but what it tells by itself arrives.
      const hearEarly = () => {
        const early = widget.get("early");
        // A notebook that is opened again holds what was true long ago.
        const fresh = early && Math.abs(Date.now() / 1000 - early.told_at) < EARLY_S;
        if (!fresh || heard) return;
        told_at = Date.now();
        message(early);
      };
      const pinging = setInterval(() => {
        judge();
        if (pinged_at !== null || state === "ended") return;
        pinged_at = Date.now();
        widget.send({ type: "ping" });
      }, PING_MS);
      widget.on("change:early", hearEarly);
      hearEarly();
      widget.on("msg:custom", hear);
      widget.send({ type: "start" });
      return () => {
        clearInterval(pinging);
        widget.off("change:early", hearEarly);
        widget.off("msg:custom", hear);
      };
    },
    async act(action, node) {
      // It would be done whenever the cell ends, to a cluster that has changed meanwhile.
      if (state !== "live") throw new Error(`not done: ${state}`);
      return this.ask("act", { action, node });
    },
    ask(what, parameters) {
      next += 1;
      const number = next;
      widget.send({ type: "ask", number, what, parameters });
      return new Promise((resolve, reject) => asked.set(number, { resolve, reject }));
    },
  };
}

/** True if the widget's surroundings are dark; notebooks have their own themes. */
function isDark(element) {
  for (let around = element.parentElement; around; around = around.parentElement) {
    const parts = getComputedStyle(around).backgroundColor.match(/[\d.]+/g)?.map(Number) ?? [];
    if (parts.length >= 3 && (parts[3] ?? 1) > 0.5) return parts[0] + parts[1] + parts[2] < 384;
  }
  return matchMedia("(prefers-color-scheme: dark)").matches;
}

export default {
  render({ model, el }) {
    const root = make("div", { class: "hst-widget" });
    el.append(root);
    root.dataset.theme = isDark(root) ? "dark" : "light";
    return mount(root, widgetSource(model));
  },
};

const page = document.getElementById("hustings-live");
if (page) mount(page, pageSource());
