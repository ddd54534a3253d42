// What a class looks at: who would lead next and why, which nodes are broken, every term so far, and the buttons that
// break and heal nodes. It is one module with `view.js`, which follows it and has the helpers that it uses.

const MOST_TERMS = 1000;
const MOST_NAMES = 6;
const PATIENCE_US = 3e6; // so long the record of an election may take to arrive
const BROKEN = new Set(["killed", "frozen", "cut off", "silent", "gone"]);
const BREAKING = [["kill", "Kill"], ["freeze", "Freeze"], ["cut", "Cut off"]];

/** How a node is broken, or null. What its owner did to it is known at once, the rest when the leader misses it. */
function ailment(model, member) {
  const done = model.controls?.nodes[member.name];
  if (done === "killed" || done === "frozen") return done;
  if (model.controls?.apart.includes(member.name)) return "cut off";
  if (member.alive) return null;
  const { leader } = model;
  const refused = model.missing.get(member.id)?.refuses;
  const side = model.sideOf(member.id);
  const apart = side >= 0 && (!leader || side !== model.sideOf(leader.id));
  if (apart && !refused) return "cut off";
  return refused === false ? "silent" : "gone";
}

/** The voters that would lead next, in the order on which all voters agreed while there was a leader. */
function heirs(model) {
  // While nobody leads, only those that miss the last leader know that it is gone.
  const rows = (model.status?.ranking ?? []).filter(({ node }) => node !== model.status.leader_node
    && (model.leader || !model.missing.has(node)));
  return rows.flatMap((row) => {
    const member = model.members.get(row.node);
    return member && !ailment(model, member) ? [{ ...row, name: member.name }] : [];
  });
}

/** Puts `wanted` into `list`, and leaves alone what is there already: the user may be about to press it. */
function arrange(list, wanted) {
  const stay = new Set(wanted);
  for (const gone of [...list.children].filter((child) => !stay.has(child))) gone.remove();
  wanted.forEach((child, index) => {
    if (list.children[index] !== child) list.insertBefore(child, list.children[index] ?? null);
  });
}

// --- who is next, who is broken ----------------------------------------------------------------------------------------

function succession(source) {
  const line = make("ol", { class: "hst-heirs", "aria-label": "who would lead next, in this order" });
  const nobody = make("span", { class: "hst-soft", text: "nobody" });
  const next = make("div", { class: "hst-next" }, make("h2", { text: "Next" }), line, nobody);
  const why = make("p", { class: "hst-hint" });
  const list = make("ul", { class: "hst-broken", "aria-label": "broken nodes" });
  const desk = buttons(source);
  const element = make("section", { class: "hst-panel hst-class" }, next, why, list, desk.element);

  const places = keyed(({ name }) => name, ({ name }) => {
    const score = make("small");
    const item = make("li", { ...coloured(name) }, make("i", { class: "hst-dot" }), quote(name), score);
    return { element: item, update: (heir) => setText(score, heir.caught_up ? heir.score.toFixed(2) : "log behind") };
  });
  const patients = keyed(([name]) => name, ([name]) => {
    const word = make("span");
    const button = make("button", { type: "button", text: "Heal", onclick: () => desk.press("heal", name) });
    button.setAttribute("aria-label", `Heal ${name}`);
    const item = make("li", {}, make("b", {}, quote(name)), word, button);
    return { element: item, update([, how], model) {
      setText(word, ` ${how}`);
      item.dataset.how = how.replace(" ", "-");
      button.hidden = !desk.can(model, name);
    } };
  });

  return {
    element,
    choose: desk.choose,
    update(model) {
      if (!model.status) return;
      const inLine = heirs(model);
      arrange(line, places(inLine));
      nobody.hidden = inLine.length > 0;
      const { voters, voters_reachable: there } = model.status;
      const need = Math.floor(voters / 2) + 1;
      const stuck = !model.leader && there < need;
      why.toggleAttribute("data-stuck", stuck);
      setText(why, stuck ? `Nobody can lead: ${there} of ${voters} voters are there, and it takes ${need}.`
        : `${inLine.length > 1 ? reason(inLine) : ""}${model.synthetic ? " The loads are synthetic." : ""}`);
      const broken = [...model.members.values()].sort(byName).map((member) => [member.name, ailment(model, member)])
        .filter(([, word]) => word);
      const held = list.contains(document.activeElement);
      arrange(list, patients(broken, model));
      list.hidden = broken.length === 0;
      desk.update(model, broken);
      // Whoever healed a node by keyboard goes on from there, not from the top of the page.
      if (held && !list.contains(document.activeElement)) desk.focus();
    },
  };

  function reason([first, second]) {
    const rule = "The voters agreed on this order beforehand: ";
    if (first.caught_up && !second.caught_up) return `${rule}only the log of ${first.name} is up to date.`;
    if (first.score.toFixed(2) === second.score.toFixed(2)) return `${rule}equal scores are drawn by a lot that all share.`;
    return `${rule}an up-to-date log first, then the best score.`;
  }
}

/** The buttons of whoever started the cluster. They are not there on a page that may only look. */
function buttons(source) {
  const LEADER = "";
  const choice = make("select", { "aria-label": "node to break" });
  const told = make("span", { class: "hst-told", role: "status" });
  const breaking = BREAKING.map(([action, text]) => make("button", { type: "button", class: `hst-do-${action}`, text,
    onclick: () => press(action, chosen()) }));
  const all = make("button", { type: "button", class: "hst-do-heal", text: "Heal all", onclick: () => press("heal", null) });
  const element = make("div", { class: "hst-desk", role: "group", "aria-label": "break and heal nodes", hidden: true },
    choice, ...breaking, all, told);
  let latest = null;
  let busy = false;

  const may = (model) => Boolean(source.act && model.controls);
  const chosen = () => (choice.value === LEADER ? latest?.leader?.name : choice.value);

  async function press(action, name) {
    if (busy) return;
    if (name === undefined) {
      setText(told, "nobody leads at the moment");
      return;
    }
    busy = true;
    element.setAttribute("aria-busy", "true");
    setText(told, action === "heal" ? "healing …" : "");
    try {
      const answer = await source.act(action, name);
      setParts(told, [answer.told]);
    } catch (error) {
      setText(told, String(error.message ?? error));
    } finally {
      busy = false;
      element.removeAttribute("aria-busy");
    }
  }

  return {
    element,
    press,
    can: (model, name) => may(model) && name in model.controls.nodes,
    focus: () => (element.hidden ? null : all).focus(),
    /** A node that is pressed on the map is the next to break. */
    choose(name) {
      if ([...choice.options].some((option) => option.value === name)) choice.value = name;
    },
    update(model, broken) {
      latest = model;
      element.hidden = !may(model);
      if (element.hidden) return;
      const names = Object.keys(model.controls.nodes).sort((a, b) => byName({ name: a }, { name: b }));
      if (choice.dataset.key !== names.join("\n")) {
        const before = choice.value;
        choice.dataset.key = names.join("\n");
        choice.replaceChildren(make("option", { value: LEADER }), ...names.map((name) => make("option", { value: name,
          text: name })));
        choice.value = names.includes(before) ? before : LEADER;
      }
      setText(choice.options[0], model.leader ? `the leader, ${model.leader.name}` : "the leader: nobody");
      const how = new Map(broken).get(chosen());
      breaking.forEach((button) => button.toggleAttribute("data-idle", Boolean(how)));
      all.toggleAttribute("data-idle", broken.length === 0);
    },
  };
}

// --- every term --------------------------------------------------------------------------------------------------------

/** How the term of `reign` came to its end before `next`, in words, as parts; `faults` are marks. */
function ending(faults, reign, next) {
  const { lost } = reign;
  if (!lost) return [];
  const who = quote(reign.name);
  if (lost.how === "began to hand over") return say`${who} handed over: ${quote(lost.mark.detail)}`;
  const deeds = faults.filter((mark) => mark.at_us >= reign.from_us && mark.at_us <= next.from_us);
  const own = deeds.findLast((mark) => mark.subject === reign.node && ["killed", "frozen"].includes(mark.cause));
  if (own) return say`${who} was ${own.cause}`;
  const parted = deeds.findLast((mark) => mark.cause === "partitioned");
  const sides = parted?.groups ?? [];
  const side = sideIn(sides, reign.name);
  if (side >= 0 && side !== sideIn(sides, next.name)) return say`${who} was cut off`;
  if (lost.how === "stepped down") return say`${who} stepped down`;
  return refuses(lost.mark) ? say`${who} died` : say`${who} fell silent`;
}

const sideIn = (sides, name) => sides.findIndex((side) => side.includes(name));

/** True for a side that is most of a large cluster: it needs no names and no colour. */
const isMost = (side, sides) => side.length > MOST_NAMES && sides.every((other) => other.length <= side.length);
const sideText = (side, sides) => (isMost(side, sides) ? [`the other ${side.length} nodes`] : join(side.map(quote)));

const sidesText = (sides) => sides.flatMap((side, index) => [...(index > 0 ? [" | "] : []), ...sideText(side, sides)]);
const parted = (row) => ["cut: ", ...sidesText(row.groups)];

/** For each name in `cuts`, which are lists of sides, the number of its side in each cut; -1 if the cut spares it. */
function placesIn(cuts) {
  const places = new Map();
  cuts.forEach((sides, cut) => sides.forEach((side, number) => side.forEach((name) => {
    if (!places.has(name)) places.set(name, cuts.map(() => -1));
    places.get(name)[cut] = number;
  })));
  return places;
}

/** The sides that are left when all `cuts` are in force: names on one side hear each other, perhaps through others. */
function divide(cuts) {
  const alike = new Map();
  for (const [name, places] of placesIn(cuts)) {
    const key = places.join();
    if (!alike.has(key)) alike.set(key, { names: [], all: [places] });
    alike.get(key).names.push(name);
  }
  const hear = (one, other) => one.every((place, cut) => place < 0 || other[cut] < 0 || place === other[cut]);
  let sides = [];
  for (const group of alike.values()) {
    const joined = sides.filter(({ all }) => all.some((places) => hear(places, group.all[0])));
    const parts = [...joined, group];
    sides = sides.filter((other) => !joined.includes(other));
    sides.push({ names: parts.flatMap(({ names }) => names), all: parts.flatMap(({ all }) => all) });
  }
  return sides.map(({ names }) => names);
}

/** True if `cuts` separate all that `cut` separates. */
function separates(cuts, cut) {
  const places = placesIn([cut]);
  const sides = divide(cuts);
  const known = new Set(sides.flat());
  return [...places.keys()].every((name) => known.has(name))
    && sides.every((side) => new Set(side.flatMap((name) => places.get(name) ?? [])).size <= 1);
}

/** All terms of which there was news. Records are forgotten after a while, and a page may be open for a whole lesson. */
class Terms {
  constructor() {
    this.known = new Map();
    this.taken = null;
  }

  take(model) {
    const { reigns } = model;
    const fresh = reigns === this.taken ? [] : reigns;
    this.taken = reigns;
    const faults = model.marks.filter((mark) => mark.kind === "fault");
    fresh.forEach((reign, index) => {
      const before = reigns[index - 1];
      const came = before ? { how: ending(faults, before, reign), since_us: before.lost?.at_us ?? null } : null;
      const known = this.known.get(reign.term);
      const rank = model.ranks.get(`${reign.node} ${reign.term}`) ?? known?.rank;
      this.known.set(reign.term, { ...reign, rank, came: came?.how.length ? came : known?.came ?? came });
    });
    const { leader, status } = model;
    if (leader && !this.known.has(status.term) && model.now_us() - model.led_us > PATIENCE_US) {
      // Its election is too long ago for the history.
      this.known.set(status.term, { term: status.term, node: leader.id, name: leader.name, from_us: null, until_us: null });
    }
    while (this.known.size > MOST_TERMS) this.known.delete(Math.min(...this.known.keys()));
    return [...this.known.values()].sort((a, b) => b.term - a.term);
  }
}

function terms() {
  const body = make("tbody");
  const hint = make("span", { class: "hst-hint" });
  const columns = ["term", "leader", "led", "how it began", "took"];
  const element = panelOf("hst-terms", "Every term", [hint],
    scrolling("every term, the latest first", make("table", {}, headsOf(columns), body)));
  const lines = new Map();
  let record = new Terms();
  let first = null;
  let drawn = null;

  function line(term) {
    const cells = columns.map(() => make("td"));
    const dot = make("i", { class: "hst-dot" });
    const label = quote("");
    cells[0].textContent = String(term);
    cells[1].append(dot, label);
    return { row: make("tr", {}, ...cells), cells, dot, label };
  }

  function write(model, all, index) {
    const entry = all[index];
    if (!lines.has(entry.term)) lines.set(entry.term, line(entry.term));
    const { row, cells, dot, label } = lines.get(entry.term);
    const now = model.now_us();
    const leads = index === 0 && model.leader?.id === entry.node;
    const until_us = entry.until_us ?? (leads ? now : entry.missed_us ?? now);
    paint(dot, entry.name);
    setText(label, entry.name);
    row.dataset.state = leads ? "leads" : "led";
    const alone_us = sum((entry.lapses ?? []).map(([from, to]) => to - from));
    const alone = alone_us > 0 ? `; ${lasted(alone_us / 1e6)} without a majority` : "";
    setText(cells[2], entry.from_us === null ? "long ago – now" : `${clock(entry.from_us / 1000)} · ${
      lasted((until_us - entry.from_us - alone_us) / 1e6)}${leads ? ", still" : ""}${alone}`);
    const { came } = entry;
    const how = came?.how.length ? came.how : [entry.term === 1 ? "the cluster was founded" : "–"];
    const late = came?.how.length && entry.rank > 0 ? say`; ${quote(entry.name)} was ${ordinal(entry.rank)} in line` : [];
    setParts(cells[3], [...how, ...late, ...vain(all[index + 1]?.term, entry.term)]);
    setText(cells[4], came?.since_us ? duration(Math.max(0, entry.from_us - came.since_us) / 1e6) : "–");
    return row;
  }

  return {
    element,
    update(model) {
      if (!model.status) return;
      if (first !== model.status.cluster_id) [record, first] = [new Terms(), model.status.cluster_id];
      const all = record.take(model);
      const key = `${all.length} ${all[0]?.term} ${model.leader?.id}`;
      // Between elections only the last term grows.
      const same = drawn === record.taken && body.dataset.key === key;
      [drawn, body.dataset.key] = [record.taken, key];
      if (same) {
        if (all.length > 0) write(model, all, 0);
        return;
      }
      arrange(body, all.map((_, index) => write(model, all, index)));
      for (const term of lines.keys()) if (!record.known.has(term)) lines.delete(term);
      const earliest = all.at(-1)?.term ?? 1;
      setText(hint, earliest === 1 ? "since the cluster was founded"
        : `from term ${earliest} on; earlier ones are unknown`);
    },
  };
}

const ordinal = (rank) => ["first", "second", "third", "fourth", "fifth"][rank] ?? `number ${rank + 1}`;

/** The elections between two terms with a leader, which nobody won. */
function vain(before, term) {
  if (before === undefined || before === term - 1) return [];
  return [before === term - 2 ? `; nobody won term ${before + 1}` : `; nobody won terms ${before + 1} to ${term - 1}`];
}

/** Minutes and seconds, since terms last long. */
function lasted(seconds) {
  if (seconds < 100) return duration(seconds);
  const minutes = Math.floor(seconds / 60);
  return minutes < 60 ? `${minutes} min ${Math.floor(seconds % 60)} s` : `${Math.floor(minutes / 60)} h ${minutes % 60} min`;
}
