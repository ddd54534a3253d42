// Plays an election. The page has the scenes as data; all words in them are set as text, never as markup.
(() => {
  "use strict";
  const data = JSON.parse(document.getElementById("data").textContent);
  const root = document.getElementById("replay");
  const still = matchMedia("(prefers-reduced-motion: reduce)");
  const SPEEDS = [0.25, 0.5, 1, 2, 4];
  const PLACES = ["1st", "2nd", "3rd"];
  const LEAST_FLIGHT_S = 0.45;
  const FADE_S = 0.9;
  const LOG_CELLS = 12;
  const LABELS_PX = 62; // the height of a voter's crown and two lines
  const TALLEST_PX = 1400;
  const SIGNS = { beat: "heartbeat", entries: "log entries", ghost: "a missing heartbeat", ask: "do you suspect it, too?",
    vote: "vote for me", work: "give me work", revoke: "give the task back", task: "the task", yes: "yes", no: "no, or lost" };

  // --- making elements

  function fill(element, attributes = {}, ...children) {
    for (const [name, value] of Object.entries(attributes)) {
      if (name === "on") Object.entries(value).forEach(([kind, act]) => element.addEventListener(kind, act));
      else if (value !== null && value !== undefined && value !== false) element.setAttribute(name, value);
    }
    element.append(...children.filter((child) => child !== null));
    return element;
  }
  const make = (tag, attributes, ...children) => fill(document.createElement(tag), attributes, ...children);
  const draw = (tag, attributes, ...children) =>
    fill(document.createElementNS("http://www.w3.org/2000/svg", tag), attributes, ...children);
  const hue = (name) => {
    const [colour, tone] = data.hues[name] ?? [0, 0];
    return { "data-hue": colour, "data-tone": tone };
  };
  /** A sentence; names stand isolated in it, so that one from right to left does not turn the rest round. */
  const say = (parts) => parts.map((part) => typeof part === "string" ? document.createTextNode(part)
    : make("bdi", { class: "rp-who", ...hue(part[0]) }, part[0]));
  const plain = (parts) => parts.map((part) => typeof part === "string" ? part : `\u2068${part[0]}\u2069`).join("");
  function shorten(name, room) {
    const signs = [...name];
    if (signs.length <= room) return name;
    return `${signs.slice(0, Math.ceil((room - 1) / 2)).join("")}…${signs.slice(-Math.floor((room - 1) / 2)).join("")}`;
  }
  const amount = (ms) => Math.abs(ms) >= 1000 ? `${(ms / 1000).toFixed(2)} s`
    : `${Math.abs(ms) >= 100 ? ms.toFixed(0) : ms.toFixed(1)} ms`;

  // --- the page

  const icons = {
    back: "M5 4v12M16 4 8 10l8 6z", step: "M15 4v12M4 4l8 6-8 6z", play: "M5 3l12 7-12 7z",
    pause: "M6 3v14M14 3v14", again: "M15.5 7A6.5 6.5 0 1 0 16.5 11M16 3v4.5h-4.5",
  };
  const icon = (name) => draw("svg", { viewBox: "0 0 20 20", "aria-hidden": "true" }, draw("path", { d: icons[name] }));
  const button = (name, label, act) =>
    make("button", { type: "button", class: `rp-${name}`, "aria-label": label, title: label, on: { click: act } }, icon(name));

  const chooser = make("select", { "aria-label": "election", on: { change: () => open(Number(chooser.value)) } },
    ...data.scenes.map((scene, number) => make("option", { value: number }, plain(scene.title))));
  const stage = draw("svg", { class: "rp-stage", role: "img", "aria-label": "The voters in a ring and their messages" });
  const clock = { time: draw("text", { class: "rp-clock" }), about: draw("text", { class: "rp-since" }) };
  const sentence = make("p", { class: "rp-sentence", "aria-live": "polite" });
  const strip = draw("svg", { class: "rp-strip", "aria-hidden": "true", on: { pointerdown: (event) => seek(event) } });
  const slider = make("input", { type: "range", min: 0, step: 0.01, "aria-label": "moment",
    on: { input: () => { pause(); show(Number(slider.value)); } } });
  const playing = button("play", "play", () => toggle());
  const speed = make("select", { "aria-label": "speed", on: { change: () => { rate = Number(speed.value); } } },
    ...SPEEDS.map((value) => make("option", { value, ...(value === 1 ? { selected: "" } : {}) }, `${value}×`)));
  const list = make("ol", { class: "rp-steps" });
  const key = make("ul", { class: "rp-key" });
  const sides = make("ul", { class: "hst-sides rp-sides", "aria-label": "sides of a partition" });
  const logs = make("table", { class: "rp-logs" });
  const logPanel = make("section", { class: "hst-panel", "aria-label": "the logs" }, logs,
    make("p", { class: "hst-hint" }, "A number is an entry's term. Filled: committed. Dashed: not committed."));

  /** Explains the signs that the scene has. */
  function drawKey() {
    const item = (words, ...shapes) => make("li", {}, draw("svg", { viewBox: "-11 -11 22 22", "aria-hidden": "true" }, ...shapes), words);
    const used = new Set(scene.flights.flatMap((flight) => flight.lost ? [flight.kind, "no"] : [flight.kind]));
    const waits = scene.changes.some((change) => change[2] === "wait");
    key.replaceChildren(...Object.entries(SIGNS).filter(([kind]) => used.has(kind)).map(([kind, words]) => item(words, ...sign(kind))),
      ...(waits ? [item("patience left", draw("circle", { r: 8, class: "rp-track" }), draw("path", { d: arc(8, 0.7), class: "rp-arc" }))] : []));
    if (sides.hidden) return;
    key.append(item("partition", draw("path", { d: "M-11 0h22", class: "rp-cut" })));
  }

  document.getElementById("plain").replaceWith(make("div", { class: "rp-grid" },
    make("section", { class: "hst-panel rp-film" },
      key, stage, sides, sentence,
      make("div", { class: "rp-time" }, strip, slider),
      make("div", { class: "rp-controls" },
        button("back", "one step back (←)", () => back()), playing,
        button("step", "one step on (→)", () => step()), speed,
        make("span", { class: "rp-hint" }, "space plays, ← → step"))),
    make("div", { class: "rp-beside" }, logPanel, make("section", { class: "hst-panel rp-told", "aria-label": "all steps" }, list))));
  root.querySelector(".rp-head").append(chooser);

  // --- the signs of messages

  function arc(radius, share) {
    const angle = 2 * Math.PI * Math.min(Math.max(share, 0), 0.9999);
    const [x, y] = [radius * Math.sin(angle), -radius * Math.cos(angle)];
    return `M0 ${-radius}A${radius} ${radius} 0 ${angle > Math.PI ? 1 : 0} 1 ${x.toFixed(2)} ${y.toFixed(2)}`;
  }
  function sign(kind) {
    const disc = (radius) => draw("circle", { r: radius, class: "rp-disc" });
    const line = (d) => draw("path", { d, class: "rp-mark" });
    const shapes = {
      beat: () => [disc(4.5), line("M-2.8 -2.8l5.6 5.6M2.8 -2.8l-5.6 5.6")],
      ask: () => [disc(9), line("M-2.8 -2.2a2.9 2.9 0 1 1 4.4 2.6c-1.2 .7 -1.6 1.2 -1.6 2.2M0 5.2v.1")],
      vote: () => [draw("rect", { x: -9, y: -8, width: 18, height: 16, rx: 3, class: "rp-disc" }), line("M-5 -2.5h10M-5 2.5h6")],
      entries: () => [draw("rect", { x: -5, y: -5, width: 10, height: 10, rx: 1.5, class: "rp-disc" })],
      work: () => shapes.ask(),
      revoke: () => [disc(9), line("M4.5 0h-9M-1 -3.5L-4.5 0l3.5 3.5")],
      task: () => shapes.vote(),
      yes: () => [disc(9), line("M-4.2 .4l3 3 5.4 -6.4")],
      no: () => [disc(9), line("M-3.2 -3.2l6.4 6.4M3.2 -3.2l-6.4 6.4")],
      hand: () => [disc(10), line("M-5 3.4v-6l2.6 2.6L0 -4.2 2.4 0 5 -2.6v6z")],
      gone: () => [disc(6), line("M-2.2 -2.2l4.4 4.4M2.2 -2.2l-4.4 4.4")],
      ghost: () => [draw("circle", { r: 5, class: "rp-ghost" })],
    };
    return [draw("g", { class: `rp-sign rp-m-${kind}` }, ...shapes[kind]())];
  }
  function kindOf([what, answer]) {
    if (what === "missing") return "ghost";
    if (what === "closed") return "gone";
    if (what === "transfer") return "hand";
    if (what === "newer term") return "no";
    if (answer === "agree" || answer === "granted") return "yes";
    if (answer && (what === "poll" || what === "vote")) return "no";
    return { poll: "ask", vote: "vote", entries: "entries", "work request": "work", revoke: "revoke", release: "task",
      assign: "task" }[what] ?? "beat";
  }

  // --- one scene

  let scene, now = 0, rate = 1, last = null, until = null, layout = null, current = -1;
  const drawn = new Map();

  /** The second of the film at which a moment stands; of a moment that lasts, its beginning. */
  function secondOf(ms) {
    const points = scene.clock;
    if (ms <= points[0][0]) return points[0][1];
    for (let i = 1; i < points.length; i++) {
      const [[a, from], [b, to]] = [points[i - 1], points[i]];
      if (ms <= b) return b > a ? from + (to - from) * (ms - a) / (b - a) : from;
    }
    return points.at(-1)[1];
  }
  function momentOf(second) {
    const points = scene.clock;
    let low = 0, high = points.length - 1;
    while (high - low > 1) {
      const middle = (low + high) >> 1;
      if (points[middle][1] <= second) low = middle; else high = middle;
    }
    const [[a, from], [b, to]] = [points[low], points[high]];
    return to > from ? a + (b - a) * Math.min(Math.max((second - from) / (to - from), 0), 1) : b;
  }

  function open(number) {
    scene = data.scenes[number];
    chooser.value = number;
    scene.end = scene.clock.at(-1)[1];
    const marks = scene.steps.map((told) => told[1]);
    scene.flights = scene.messages.map((message) => {
      const [what, , from, to, sent, ended, fate, term] = message;
      const kind = kindOf(message);
      const arrives = secondOf(ended);
      const routine = ["beat", "ghost", "entries"].includes(kind);
      const leaves = Math.min(secondOf(sent), arrives - (routine ? LEAST_FLIGHT_S : 0.15));
      // It stays until the sentence about it.
      const told = marks.find((mark) => mark >= arrives - 0.01) ?? arrives;
      const stays = routine ? Math.min(told, arrives + (fate === "lost" ? 0.8 : 0.35)) : told;
      return { what, term, from, to, kind, leaves, arrives, stays, lost: fate === "lost", ranking: what === "ranking" };
    }).filter((flight) => !flight.ranking);
    list.replaceChildren(...scene.steps.map(([ms, mark, kind, parts]) =>
      make("li", { "data-kind": kind }, make("button", { type: "button", on: { click: () => { pause(); show(mark); } } },
        make("time", {}, amount(ms).replace("-", "−")), make("span", {}, ...say(parts))))));
    slider.max = scene.end;
    clock.about.textContent = plain(scene.since.map((part) => typeof part === "string" ? part : [shorten(part[0], 12)]));
    current = -1;
    logPanel.hidden = scene.logs.length === 0;
    logs.dataset.key = "";
    sides.hidden = scene.sides.every(([, all]) => all.length === 0);
    drawKey();
    place();
    show(0);
    if (still.matches) pause(); else play();
  }

  /** The state of every voter at a moment. */
  function stateAt(ms) {
    const voters = scene.begin.map((voter) => ({ ...voter, wait: null }));
    for (const [at, number, what, value] of scene.changes) {
      if (at > ms + 1e-6) break;
      voters[number][what] = value;
    }
    return voters;
  }

  function place() {
    const width = Math.max(300, stage.parentElement.clientWidth - 32);
    const count = scene.names.length;
    const small = width < 520;
    const most = small ? (count > 5 ? 25 : 30) : (count > 9 ? 28 : count > 5 ? 36 : 41);
    const margin = most + (small ? 56 : 60);
    const across = Math.min(width / 2 - most - (small ? 20 : 60), count > 5 ? 330 : 290);
    let down = Math.min(across * 1.08, count > 5 ? 195 : 172);
    const radius = count > 2 ? Math.min(most, across * Math.sin(Math.PI / count) - 9) : most;
    const offset = (seat) => {
      const angle = 2 * Math.PI * seat / count - (count === 2 ? 0 : Math.PI / 2);
      return [across * Math.cos(angle), down * Math.sin(angle)];
    };
    // No label is wider than `room`, and the ring grows until each voter has that much for itself.
    const apart = across * Math.sin(2 * Math.PI / Math.max(count, 4));
    const room = Math.min(small ? 84 : 136, apart - 4);
    const crowded = (_, seat) => {
      const [[ax, ay], [bx, by]] = [offset(seat), offset(seat + 1)];
      return Math.abs(ax - bx) < room && Math.abs(ay - by) < 2 * radius + LABELS_PX;
    };
    while (count > 2 && down < TALLEST_PX / 2 && scene.names.some(crowded)) down += 4;
    const spread = scene.names.map((_, number) => -Math.cos(2 * Math.PI * number / count));
    // An odd ring reaches less far down than up.
    const [top, bottom] = count === 2 ? [0, 0] : [Math.min(...spread), Math.max(...spread)];
    const height = (bottom - top) * down + 2 * margin - 12;
    const middle = margin - top * down;
    stage.setAttribute("viewBox", `0 0 ${width} ${height}`);
    stage.style.height = `${height}px`;
    // The voters of a side are neighbours, so that it is one area.
    const finest = scene.sides.reduce((a, [, b]) => b.length > a.length ? b : a, []);
    const seats = [...new Set([...finest.flatMap(([members]) => members), ...scene.names])];
    const point = (seat, far = 1) =>
      offset(seat).map((by, axis) => [width / 2, middle][axis] + far * by);
    const spots = scene.names.map((name) => point(seats.indexOf(name)));
    layout = { width, middle, radius, spots, small, room, seats, point };
    layout.areas = draw("svg", { width, height }); // clips the sectors
    clock.time.setAttribute("x", width / 2);
    clock.time.setAttribute("y", middle + 6);
    clock.about.setAttribute("x", width / 2);
    clock.about.setAttribute("y", middle + 27);
    drawn.clear();
    layout.ways = draw("g");
    layout.voters = scene.names.map((name, number) => makeVoter(name, spots[number]));
    layout.signs = draw("g");
    stage.replaceChildren(layout.areas, clock.time, clock.about, layout.ways,
      ...layout.voters.map((voter) => voter.group), layout.signs);
    for (const { name } of layout.voters) fit(name, 2 * radius - 8);
    fit(clock.about, 1.7 * across - room);
    drawStrip();
  }

  /** Makes the font of a label smaller if it is wider than `room`. */
  function fit(label, room) {
    // Measuring forces a layout, and all digits are equally wide.
    const shape = `${room} ${label.textContent.replace(/[0-9]/g, "0")}`;
    if (label.dataset.fitted === shape) return;
    label.dataset.fitted = shape;
    label.style.fontSize = "";
    const excess = label.getComputedTextLength() / room;
    const normal = parseFloat(getComputedStyle(label).fontSize);
    if (excess > 1) label.style.fontSize = `${normal / excess}px`;
  }

  /** Each side of a partition as a sector of the ring, with a caption in the same colour. */
  function paintSides(ms, voters) {
    const all = scene.sides.findLast(([at]) => at <= ms + 1e-6)?.[1] ?? [];
    const works = (name) => voters[scene.names.indexOf(name)].state === "well";
    const counts = all.map(([, reached]) => reached.filter(works).length);
    const shown = JSON.stringify([all, counts]);
    if (layout.sides === shown) return;
    layout.sides = shown;
    const { seats, point, areas } = layout;
    sides.replaceChildren(...all.map(([members], side) => make("li", { "data-side": side % 4 },
      ...say(members.flatMap((name) => [", ", [shorten(name, 12)]]).slice(1)),
      `: ${counts[side]} of ${seats.length} voters${members.every(works) ? "" : " up"}, `,
      make("b", {}, 2 * counts[side] > seats.length ? "a majority" : "no majority"))));
    areas.replaceChildren();
    layout.cuts = [];
    if (all.length === 0) return sides.append(make("li", {}, "No partition"));
    const sideOf = (seat) => all.findIndex(([members]) => members.includes(seats.at(seat)));
    const [centre, outside] = [point(0, 0), (seat) => point(seat, 9)];
    for (const seat of seats.keys()) {
      const [side, ray] = [sideOf(seat), `M${centre}L${outside(seat - 0.5)}`];
      const d = `${ray}L${outside(seat)}L${outside(seat + 0.5)}z`;
      if (side >= 0) areas.prepend(draw("path", { class: "rp-side", "data-side": side % 4, d }));
      if (side === sideOf(seat - 1)) continue;
      areas.append(draw("path", { class: "rp-cut", d: ray }));
      layout.cuts.push(outside(seat - 0.5).map((far, axis) => far - centre[axis]));
    }
    const width = Math.max(clock.about.getComputedTextLength(), layout.small ? 104 : 144) + 12;
    areas.append(draw("rect", { class: "rp-dial", x: centre[0] - width / 2, y: centre[1] - 26,
      width, height: 62, rx: 10 }));
  }

  function makeVoter(name, [x, y]) {
    const { radius, middle, small } = layout;
    const above = y < middle - 4;
    const first = above ? -radius - (small ? 27 : 30) : radius + (small ? 21 : 24);
    const voter = {
      core: draw("circle", { r: radius, class: "rp-core" }),
      track: draw("circle", { r: radius + 6, class: "rp-track" }),
      arc: draw("path", { class: "rp-arc" }),
      crown: draw("path", { class: "rp-crown", transform: `translate(0 ${-radius - 4})`, d: "M-12 0v-13l6.5 5.5L0 -17l5.5 9.5L12 -13V0z" }),
      ice: draw("path", { class: "rp-ice", d: ice(radius) }),
      name: draw("text", { class: "rp-name", y: -1 }, shorten(name, small ? 7 : 8)),
      term: draw("text", { class: "rp-term", y: 14 }),
      status: draw("text", { class: "rp-status", y: first }),
      vote: draw("text", { class: "rp-vote", y: first + 15 }),
      first,
      second: above ? first + 15 : first,
    };
    const { core, track, arc, crown, ice: frost, name: called, term, status, vote } = voter;
    voter.group = draw("g", { class: "rp-voter", transform: `translate(${x} ${y})`, ...hue(name) },
      draw("title", {}, name), core, track, arc, frost, crown, called, term, status, vote);
    return voter;
  }
  function ice(radius) {
    const lines = [];
    for (let at = -radius; at < radius; at += 9) {
      const high = Math.sqrt(radius * radius - at * at);
      lines.push(`M${at} ${-high}V${high}`);
    }
    return lines.join("");
  }

  /** How many votes have reached a candidate, its own included. */
  const votesOf = (number, term) => 1 + scene.flights.filter((flight) =>
    flight.what === "vote" && flight.kind === "yes" && flight.to === number && flight.term === term
      && !flight.lost && flight.arrives <= now + 0.005).length;

  function paint(voter, state, ms, number) {
    const { radius } = layout;
    const { group } = voter;
    const is = state.state !== "well" ? state.state : state.doubts && state.role === "follower" ? "doubts" : state.role;
    group.setAttribute("data-is", is);
    voter.term.textContent = state.term ? `term ${state.term}` : "";
    const line = state.line === null || state.role === "leader" ? "" : `${PLACES[state.line] ?? `${state.line + 1}th`} in line`;
    let left = null;
    if (state.wait && state.state === "well" && state.role === "follower") {
      left = Math.max(0, state.wait[1] - ms);
      voter.arc.setAttribute("d", arc(radius + 6, left / Math.max(state.wait[1] - state.wait[0], 0.001)));
    }
    voter.arc.style.display = left === null || left === 0 ? "none" : "";
    const stands = () => `${votesOf(number, state.term)} of ${scene.names.length} votes`;
    const word = { dead: "dead", frozen: "frozen" }[state.state]
      ?? (state.role === "leader" ? "leads" : state.role === "candidate" ? stands() : line);
    // In a crowded ring the arc alone tells it.
    const patience = left && layout.room > 110 ? ` · ${left.toFixed(0)} ms` : "";
    voter.status.textContent = word + (is === "dead" || is === "frozen" || !word ? "" : patience);
    const vote = state.state === "dead" || state.vote === null ? null : state.vote;
    voter.vote.replaceChildren();
    // The status stands next to its voter, or above its crown.
    const lift = voter.first < 0 && is === "leader" ? 17 : 0;
    voter.status.setAttribute("y", (vote === null ? voter.second : voter.first) - lift);
    voter.vote.setAttribute("y", voter.first + 15 - lift);
    if (vote !== null) {
      voter.vote.append("vote: ", draw("tspan", { class: "rp-who", ...hue(vote) }, `\u2068${shorten(vote, 9)}\u2069`));
    }
    for (const label of [voter.status, voter.vote]) fit(label, layout.room);
  }

  /** A message's way: from edge to edge, a little to the right, so that question and answer do not meet. */
  function wayOf({ from, to }) {
    const [[ax, ay], [bx, by]] = [layout.spots[from], layout.spots[to]];
    const length = Math.hypot(bx - ax, by - ay) || 1;
    const [ux, uy] = [(bx - ax) / length, (by - ay) / length];
    const gap = layout.radius + 11;
    const [ox, oy] = [-uy * 7, ux * 7];
    return [ax + ux * gap + ox, ay + uy * gap + oy, bx - ux * gap + ox, by - uy * gap + oy];
  }

  /** The share of its way after which a message is lost: at the first cut, or else halfway. */
  function lossAt(ax, ay, bx, by) {
    const [x, y, dx, dy] = [ax - layout.width / 2, ay - layout.middle, bx - ax, by - ay];
    const shares = layout.cuts.flatMap(([ux, uy]) => {
      const share = (y * ux - x * uy) / (dx * uy - dy * ux);
      const meets = share > 0 && share < 1 && (x + share * dx) * ux + (y + share * dy) * uy >= 0;
      return meets ? [share] : [];
    });
    return shares.length > 0 ? Math.min(...shares) : 0.5;
  }

  function paintFlight(number, flight) {
    let found = drawn.get(number);
    const over = now - flight.stays;
    if (now < flight.leaves || over > FADE_S) {
      if (found) {
        found.way.remove();
        found.sign.remove();
        drawn.delete(number);
      }
      return;
    }
    if (!found) {
      const colour = hue(scene.names[flight.kind === "yes" ? flight.to : flight.from]);
      found = {
        way: draw("line", { class: `rp-way rp-m-${flight.kind}`, "data-lost": flight.lost || null,
          "data-inferred": data.inferred || null, ...colour }),
        sign: draw("g", colour, ...sign(flight.kind)),
      };
      drawn.set(number, found);
      layout.ways.append(found.way);
      layout.signs.append(found.sign);
    }
    const [ax, ay, bx, by] = wayOf(flight);
    const whole = flight.lost ? lossAt(ax, ay, bx, by) : 1;
    const gone = whole * Math.min((now - flight.leaves) / Math.max(flight.arrives - flight.leaves, 0.01), 1);
    const [x, y] = [ax + (bx - ax) * gone, ay + (by - ay) * gone];
    const ends = { x1: ax, y1: ay, x2: x, y2: y };
    for (const [name, value] of Object.entries(ends)) found.way.setAttribute(name, value.toFixed(1));
    found.sign.setAttribute("transform", `translate(${x.toFixed(1)} ${y.toFixed(1)})`);
    const clear = over > 0 ? 1 - over / FADE_S : 1;
    found.way.style.opacity = found.sign.style.opacity = clear;
    found.sign.toggleAttribute("data-lost", flight.lost && now >= flight.arrives);
  }

  /** The end of each log at a moment, in common columns, and each voter's commit index. */
  function paintLogs(ms) {
    const tails = scene.names.map((_, number) => scene.logs.findLast(([at, node]) => node === number && at <= ms + 1e-6)
      ?? scene.logs.find(([, node]) => node === number) ?? [0, number, [], 0]);
    const shown = tails.map((tail) => scene.logs.indexOf(tail)).join();
    if (logs.dataset.key === shown) return;
    logs.dataset.key = shown;
    const ends = (all) => all.map(([, , entries]) => entries[0]?.[0] ?? 0);
    // The columns stay in place as long as the scene fits into them.
    const fixed = Math.min(Math.max(...ends(scene.logs)), Math.max(...ends(scene.logs.slice(0, tails.length))) + LOG_CELLS - 4);
    const first = Math.max(1, Math.max(fixed, ...ends(tails)) - LOG_CELLS + 1);
    const indexes = Array.from({ length: LOG_CELLS }, (_, place) => first + place);
    const row = ([, number, entries, commit]) => {
      const terms = new Map(entries);
      const cell = (index) => make("td", {}, terms.has(index) ? make("i", { "data-hue": (terms.get(index) + 7) % 8, "data-tone": 0,
        "data-committed": index <= commit ? "" : null }, String(terms.get(index))) : null);
      return make("tr", {}, make("th", { scope: "row" }, ...say([[shorten(scene.names[number], 5)]])), ...indexes.map(cell),
        make("td", { class: "rp-commit" }, String(commit)));
    };
    logs.replaceChildren(make("tr", {}, make("th", {}, "log"), ...indexes.map((index) => make("th", { scope: "col" }, String(index))),
      make("th", { scope: "col" }, "commit")), ...tails.map(row));
  }

  function show(second) {
    now = Math.min(Math.max(second, 0), scene.end);
    const ms = momentOf(now);
    const voters = stateAt(ms);
    paintSides(ms, voters);
    voters.forEach((state, number) => paint(layout.voters[number], state, ms, number));
    if (scene.logs.length > 0) paintLogs(ms);
    scene.flights.forEach((flight, number) => paintFlight(number, flight));
    const told = scene.steps.findLastIndex((each) => each[1] <= now + 0.005);
    if (told !== current) {
      current = told;
      sentence.replaceChildren(...say(scene.steps[told][3]));
      [...list.children].forEach((item, number) => {
        if (number === told) item.setAttribute("aria-current", "step"); else item.removeAttribute("aria-current");
      });
      const item = list.children[told];
      if (list.scrollHeight > list.clientHeight) list.scrollTop = item.offsetTop - list.clientHeight / 3;
    }
    clock.time.textContent = `${ms < -0.05 ? "−" : ""}${amount(Math.abs(ms))}`;
    slider.value = now;
    slider.setAttribute("aria-valuetext", `step ${told + 1} of ${scene.steps.length}, ${amount(ms)}`);
    if (layout.needle) {
      const x = layout.x(now);
      layout.needle.setAttribute("x1", x);
      layout.needle.setAttribute("x2", x);
    }
    root.dataset.second = now.toFixed(2);
  }

  // --- all of it at a glance: a line for each voter, time from left to right

  const GUTTER = 46;
  function drawStrip() {
    const { width } = layout;
    const row = scene.names.length > 7 ? 13 : 15;
    const height = row * scene.names.length + 6;
    const x = layout.x = (second) => GUTTER + (width - GUTTER - 8) * second / scene.end;
    const y = (number) => 3 + row * (number + 0.5);
    strip.setAttribute("viewBox", `0 0 ${width} ${height}`);
    strip.style.height = `${height}px`;
    const parts = [];
    const state = scene.begin.map((voter) => ({ ...voter }));
    const since = state.map(() => 0);
    const look = (voter) => voter.state !== "well" ? voter.state : voter.role === "follower" && voter.doubts ? "doubts" : voter.role;
    const close = (number, second) => {
      if (second > since[number]) {
        parts.push(draw("line", { class: "rp-life", "data-is": look(state[number]), ...hue(scene.names[number]),
          x1: x(since[number]), x2: x(second), y1: y(number), y2: y(number) }));
      }
      since[number] = second;
    };
    for (const [at, number, what, value] of scene.changes) {
      if (!["state", "role", "doubts"].includes(what)) continue;
      close(number, secondOf(at));
      state[number][what] = value;
    }
    state.forEach((_, number) => close(number, scene.end));
    const flights = scene.flights.filter((flight) => flight.kind !== "ghost").map((flight) => {
      const whole = flight.lost ? 0.5 : 1;
      return draw("line", { class: `rp-thread rp-m-${flight.kind}`, ...hue(scene.names[flight.kind === "yes" ? flight.to : flight.from]),
        x1: x(flight.leaves), x2: x(flight.leaves + whole * (flight.arrives - flight.leaves)),
        y1: y(flight.from), y2: y(flight.from) + whole * (y(flight.to) - y(flight.from)) });
    });
    layout.needle = draw("line", { class: "rp-needle", y1: 0, y2: height });
    strip.replaceChildren(...parts, ...flights, layout.needle,
      ...scene.names.map((name, number) => draw("text", { class: "rp-lane", x: 0, y: y(number) + 3.5, ...hue(name) }, shorten(name, 6))));
  }
  function seek(event) {
    const box = strip.getBoundingClientRect();
    const at = (event.clientX - box.left) * layout.width / box.width;
    pause();
    show(scene.end * (at - GUTTER) / (layout.width - GUTTER - 8));
  }

  // --- playing

  function frame(time) {
    if (last === null) return;
    const passed = Math.min((time - last) / 1000, 0.1) * rate;
    last = time;
    const goal = until ?? scene.end;
    show(Math.min(now + passed, goal));
    if (now >= goal - 1e-3) pause(); else requestAnimationFrame(frame);
  }
  function describe() {
    const name = last !== null ? "pause" : now >= scene.end - 0.01 ? "again" : "play";
    playing.replaceChildren(icon(name));
    playing.setAttribute("aria-label", { pause: "pause", again: "play again", play: "play" }[name]);
    root.dataset.playing = last !== null ? "yes" : "no";
  }
  function play(goal = null) {
    until = goal;
    if (now >= scene.end - 0.01) show(0);
    const idle = last === null;
    last = performance.now();
    if (idle) requestAnimationFrame(frame);
    describe();
  }
  function pause() {
    last = until = null;
    describe();
  }
  const toggle = () => last === null ? play() : pause();
  /** To the next sentence: the way there is shown, unless the reader wants no motion. */
  function step() {
    const next = scene.steps.find((each) => each[1] > now + 0.01)?.[1] ?? scene.end;
    if (still.matches || until !== null) {
      pause();
      show(until ?? next);
    } else play(next);
  }
  function back() {
    pause();
    const before = scene.steps.filter((each) => each[1] < now - 0.35);
    show(before.length ? before.at(-1)[1] : 0);
  }

  document.addEventListener("keydown", (event) => {
    if (event.ctrlKey || event.metaKey || event.altKey || event.target.matches("select, input")) return;
    const onButton = event.target.matches("button");
    const acts = { ArrowRight: step, ArrowLeft: back, Home: () => { pause(); show(0); }, End: () => { pause(); show(scene.end); },
      "+": () => quicken(1), "-": () => quicken(-1), ...(onButton ? {} : { " ": toggle }) };
    const act = acts[event.key];
    if (!act) return;
    event.preventDefault();
    act();
  });
  function quicken(by) {
    const place = Math.min(Math.max(SPEEDS.indexOf(rate) + by, 0), SPEEDS.length - 1);
    rate = SPEEDS[place];
    speed.value = rate;
  }
  let wide = innerWidth;
  addEventListener("resize", () => {
    if (innerWidth === wide) return;
    wide = innerWidth;
    place();
    show(now);
  });

  open(data.first);
  root.dataset.ready = "yes";
})();
