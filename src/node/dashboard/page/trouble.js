// What is wrong, since when, and what to do about it; the failed tasks, and all about one of them.
//
//   who is there (the model), what tasks do (/trouble), how nodes are started (/about)
//     --findTroubles--> the worst first --> a sentence and a command to copy
//
// This file stands before view.js in one module and uses its functions. What users wrote is shown in text nodes, and a
// shell takes it as text in every command.

const LOOK_EVERY_MS = 4000;
// An answer about tasks that is older than this says nothing about the present.
const STALE_MS = 15_000;
const SEARCH_AFTER_MS = 300;
const MAX_SEARCH = 200;
const QUIET_MS = 3000;
const TREND_MS = 60_000;
const TREND_FROM_MS = 10_000;
const LATE_S = 60;
const VERY_LATE_S = 300;
const GOES_ON_S = 120;
const FORGOTTEN_S = 86_400;
const MOST_TROUBLES = 5;
const FEW = 3;
const MOST_NAMED = 5;
// Why tasks wait that no node can take.
const HOPELESS = new Set(["infeasible", "no_node", "out_of_reach"]);
const UUID = /^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$/i;

// --- commands --------------------------------------------------------------------------------------------------------

/** A word of a command. A shell (bash, zsh) takes it as this text and nothing else, also when it is pasted. */
export function shellWord(text) {
  if (/^[A-Za-z0-9_@%+=:,./-]+$/.test(text)) return text;
  if (!/[\p{C}\p{Zl}\p{Zp}']/u.test(text)) return `'${text}'`;
  // A terminal acts on control characters that are pasted, and some characters turn the text round that is shown.
  const hex = (byte) => `\\x${byte.toString(16).padStart(2, "0")}`;
  const escape = (sign) => [...new TextEncoder().encode(sign)].map(hex).join("");
  const signs = [...text].map((sign) => (/^[A-Za-z0-9 _@%+=:,./-]$/.test(sign) ? sign : escape(sign)));
  return `$'${signs.join("")}'`;
}

/** The command that starts a member again; null if nobody said how, or its name is more than a plain word. */
export function startCommand(template, member) {
  // The command may reach a second shell, behind ssh for instance, which would read quotes once more.
  const plain = (word) => /^[A-Za-z0-9_][A-Za-z0-9_.:-]*$/.test(word);
  const host = member.address.replace(/:[0-9]+$/, "").replace(/^\[(.*)\]$/, "$1");
  if (!template || (template.includes("{name}") && !plain(member.name))) return null;
  if (template.includes("{host}") && !plain(host)) return null;
  return template.replaceAll("{name}", () => member.name).replaceAll("{host}", () => host);
}

/** A command with a button that copies it. Its elements stay, so that the keyboard keeps its place. */
function commandLine(text = "") {
  const code = make("code");
  const button = make("button", { type: "button", text: "copy", async onclick() {
    try {
      await navigator.clipboard.writeText(code.textContent);
      button.textContent = "copied";
    } catch {
      // Only pages of this very machine may write to the clipboard.
      getSelection().selectAllChildren(code);
      button.textContent = "press Ctrl+C";
    }
    setTimeout(() => { button.textContent = "copy"; }, 2000);
  } });
  const element = make("div", { class: "hst-command" }, code, button);
  const line = { element, set(next) {
    element.hidden = !next;
    // Lines break between words, not after hyphens.
    const words = (next ?? "").split(/( )/).filter(Boolean);
    setParts(code, words.map((word) => (word === " " ? word : make("span", { text: word }))));
  } };
  line.set(text);
  return line;
}

// --- what is wrong ---------------------------------------------------------------------------------------------------

const ago = (seconds) => (seconds < 90 ? `${Math.round(seconds)} s` : seconds < 5400 ? `${Math.round(seconds / 60)} min`
  : seconds < 172_800 ? `${Math.round(seconds / 3600)} h` : `${Math.round(seconds / 86_400)} days`);

/** A time of day, with the date unless it is today. */
function moment(seconds) {
  const [at, today] = [new Date(seconds * 1000), new Date()];
  const time = clock(at).slice(0, 5);
  const date = at.toLocaleDateString("en-GB", { weekday: "short", day: "numeric", month: "short" });
  return at.toDateString() === today.toDateString() ? time : `${date}, ${time}`;
}

const namesOf = (members) => join([...members.slice(0, MOST_NAMED).map(({ name }) => [quote(name)]),
  ...(members.length > MOST_NAMED ? [[`${members.length - MOST_NAMED} more`]] : [])]);
const either = ({ length }, one, many) => (length === 1 ? one : many);
const sum = (numbers) => numbers.reduce((all, number) => all + number, 0);

/** The option that leads a command to the cluster: the address of a node that answers. */
function connectTo(model) {
  const node = model?.leader ?? [...(model?.members.values() ?? [])].find((member) => member.alive);
  return node?.address ? ` --connect ${shellWord(node.address)}` : "";
}

/**
 * All that is wrong, the worst first, each as `{ rank, parts, next, command }`: a sentence in parts, what to do, and
 * the command for it. `seen` is what the panel noticed over time.
 */
function findTroubles(model, seen) {
  const found = [];
  const add = (rank, parts, next, command = null) => found.push({ rank, parts, next, command });
  if (seen.silent_since) {
    add(0, [`This page hears nothing of its node since ${clock(seen.silent_since)}.`],
      "What it shows is old. If the node is dead, start it again, or open the page of another node.");
  }
  if (model.unanswered) {
    add(1, ["No node says how the cluster is: ", quote(model.unanswered)], "What else is on this page is old.");
  } else if (model.status) {
    findTroublesOfNodes(model, seen, add);
    // Without a leader no trouble of tasks can be mended, and what is known of them is old.
    if (seen.told && model.leader) findTroublesOfTasks(model, seen, add);
  }
  return found.sort((a, b) => a.rank - b.rank);
}

function findTroublesOfNodes(model, { about, broken, leaderless_since, may_act }, add) {
  const { status } = model;
  const members = [...model.members.values()].sort(byName);
  const start = (gone) => gone.map((member) => startCommand(about?.start, member)).find(Boolean) ?? null;
  const howToStart = may_act ? " \"Heal all\" starts nodes again." : " cluster.restart() in Python starts a node again.";
  const untold = about?.start ? "" : " Nobody told this page how nodes are started (--http-start).";
  const missing = model.controls ? howToStart : untold;
  const need = Math.floor(status.voters / 2) + 1;
  const heal = may_act && model.controls ? "The button \"Heal all\" ends it." : "cluster.heal() in Python ends it.";
  const lacking = model.lackOfVoters();
  if (lacking) {
    const { parts, gone, cut } = lacking;
    const first = cut ? `${heal} ` : gone.length === 0 ? "Look at the network between them. " : "";
    const running = "Voters without a data directory come back empty; then hustings status says what to do.";
    add(2, parts, `${first}Until then no task is accepted or started. ${
      first ? "What was accepted is not lost." : running + missing}`, start(gone));
  } else if (!model.leader) {
    const voters = `${status.voters_reachable} of ${plural(status.voters, "voter")}`;
    const though = status.voters_reachable >= need ? `, though ${voters} answer` : "";
    add(3, [`Nobody leads since ${clock(leaderless_since ?? Date.now())}${though}.`],
      "An election takes about a second. If this lasts, see what they say:", `hustings events${connectTo(model)}`);
  } else if (model.problem) {
    add(3, [model.problem].flat(), "");
  }
  for (const [id, { at_us, name, cause, detail }] of broken) {
    const full = cause === "full";
    const what = full ? ["its disk is full"] : ["its disk failed: ", quote(detail)];
    add(4, say`${quote(name)} stopped at ${hourAndMinute(at_us)}: ${what}.`,
      `${full ? "Make room where its data directory is" : "Look at that disk"}, then start the node again.${missing}`,
      start([model.members.get(id) ?? { name, address: "" }]));
  }
  if (lacking) return;
  const cut = members.filter((member) => model.standing(member) === "cut off");
  if (cut.length > 0) {
    add(6, say`${namesOf(cut)} ${either(cut, "is", "are")} cut off by a partition that was made on purpose.`, heal);
  }
  const gone = members.filter((member) => !member.alive && !member.gone_at && !cut.includes(member)
    && !broken.has(member.id));
  if (gone.length === 0) return;
  const lost = gone.map(({ id, silent_us }) => model.missing.get(id)?.since_us ?? silent_us ?? Infinity);
  const since_us = Math.min(...lost);
  const since = Number.isFinite(since_us) ? ` since ${hourAndMinute(since_us)}` : "";
  const risk = gone.some((member) => member.voter) && status.voters_reachable <= need;
  const effect = risk ? "If one more voter is lost, everything stops." : "The others do the work.";
  add(risk ? 5 : 10, say`${namesOf(gone)} ${either(gone, "does", "do")} not answer${since}; start ${
    either(gone, "it", "them")} again.`, `${effect} ${either(gone, "Its log says", "Their logs say")} why.${missing}`,
  start(gone));
}

function findTroublesOfTasks(model, { about, told, growth }, add) {
  const now_s = model.now_us() / 1e6;
  const connect = connectTo(model);

  /** Starts one more node that has a function, on this machine. */
  const more = (name) => {
    const [, module] = /^([A-Za-z]\w*(?:\.[A-Za-z_]\w*)*)\.[A-Za-z_]\w*$/.exec(name) ?? [];
    const code = module ? `--tasks ${module}` : model.status.allow_pickle ? "--allow-pickle" : null;
    const { address } = model.leader;
    if (about?.tls || !address || !code) return null;
    return `hustings node --listen 127.0.0.1:0 --join ${shellWord(address)} ${code}`;
  };

  const due = told.failed.groups.filter((group) => group.due > 0);
  const [present, earlier] = [due.filter((group) => now_s - group.last < GOES_ON_S),
    due.filter((group) => now_s - group.last >= GOES_ON_S && now_s - group.last < FORGOTTEN_S)];
  if (present.length > 0) {
    const [worst, ...others] = present;
    const rest = others.length === 0 ? "" : either(others, " Another kind fails too.",
      ` ${others.length} other kinds fail too.`);
    add(7, say`${quote(worst.function)} fails since ${moment(worst.first)}: ${quote(worst.error)}`,
      `What the tasks said is below.${rest} ${retryWords(worst)}`, retryCommand(worst, connect));
  }
  for (const { kind, sentence, ...task } of told.waiting.kinds) {
    if (!HOPELESS.has(kind)) continue;
    // The rest of such a sentence lists what nodes have instead.
    const [why, ...rest] = sentence.replaceAll("?; ", "? ").split("; ");
    const [wait, since] = [task.count === 1 ? "waits" : "wait", moment(now_s - task.waited_s)];
    const words = say`${plural(task.count, "task")} of ${quote(task.function)} ${wait} since ${since}: ${quote(why)}${
      why.endsWith("?") ? "" : "."}`;
    const details = rest.length > 0 ? `${rest[0].charAt(0).toUpperCase()}${rest.join("; ").slice(1)}. ` : "";
    const command = task.lacks_function ? more(task.function) : null;
    if (command) add(8, words, `${details}Start a node that has it, where its module can be imported:`, command);
    else add(8, words, `${details}What happened to the first of them:`, `hustings why ${task.task_id}${connect}`);
  }
  const { oldest_s } = told.waiting;
  const full = told.waiting.kinds.find(({ kind }) => kind === "full");
  if (full && (oldest_s > VERY_LATE_S || (oldest_s > LATE_S && growth > 0))) {
    const slots = sum([...model.members.values()].map((member) => (member.alive ? member.slots : 0)));
    add(9, say`The queue ${growth > 0 ? "grows" : "is long"}: since ${moment(now_s - oldest_s)} more tasks came than ${
      plural(slots, "slot")} could run.`, "It empties by itself when fewer come. To have it go faster, add a node:",
    more(full.function));
  }
  if (earlier.length > 0) {
    const [one] = earlier;
    const last = moment(Math.max(...earlier.map((group) => group.last)));
    const count = plural(sum(earlier.map((group) => group.due)), "task");
    const which = either(earlier, say` of ${quote(one.function)}`, []);
    add(11, say`${count}${which} failed, the last at ${last}, and did not run again.`,
      either(earlier, `What the tasks said is below. ${retryWords(one)}`, "They are below, with the commands for it."),
      either(earlier, retryCommand(one, connect), null));
  }
}

/** Runs the tasks of a group again: few by their ids, many by the name of their function. */
function retryCommand(group, connect) {
  if (group.due === 0) return null;
  const due = group.tasks.filter((task) => !task.retried).map((task) => task.task_id);
  const named = group.due > FEW || due.length < group.due;
  return `hustings retry ${named ? `--name=${shellWord(group.function)}` : due.join(" ")}${connect}`;
}

function retryWords({ due, alone }) {
  if (due === 0) return "";
  const which = due === 1 ? "it" : due <= FEW || alone ? "them" : "all failed tasks of that function";
  return `When the cause is mended, run ${which} again:`;
}

// --- the panel -------------------------------------------------------------------------------------------------------

function troubles(source) {
  const seen = { about: null, told: null, told_at: 0, problem: null, silent_since: null, leaderless_since: null,
    lost_at: null, broken: new Map(), queue: [], growth: 0, may_act: Boolean(source.act) };
  let model = null;
  let link = "connecting";
  let asking = false;
  let search = "";

  const sentenceOf = make("p", { class: "hst-alarm", role: "status" });
  const next = make("span");
  const command = commandLine();
  const others = make("ol", { class: "hst-others" });
  const figures = make("p", { class: "hst-now" });
  const verdict = make("section", { class: "hst-verdict", "data-state": "unknown", "aria-label": "what is wrong" },
    sentenceOf, make("div", { class: "hst-todo" }, next, command.element), figures, others);
  const lines = [];
  const failures = failedTasks(source, (text) => {
    search = text;
    look();
  });

  /** The present trouble, or that there is none; never that all is well where something is not known. */
  function judge() {
    const found = findTroubles(model, seen);
    const { status } = model;
    if (found.length > 0) return found;
    if (!status) return [{ parts: ["Connecting to the cluster."], next: "", state: "unknown" }];
    if (!seen.told) {
      const why = seen.problem ? `Nobody can say how the tasks are: ${seen.problem}` : "Looking at the tasks.";
      return [{ parts: say`${quote(model.leader.name)} leads. ${why}`, next: "", state: "unknown" }];
    }
    const why = "Every node answers, tasks run, and none failed in the last 24 hours that did not run again.";
    return [{ parts: ["All is well."], next: why, state: "well" }];
  }

  function show() {
    if (!model) return;
    if (Date.now() - seen.told_at > STALE_MS) seen.told = null;
    const [worst, ...more] = judge();
    verdict.dataset.state = worst.state ?? (worst.rank < 10 ? "ill" : "some");
    setParts(sentenceOf, worst.parts);
    setText(next, worst.next);
    command.set(worst.command);
    others.hidden = more.length === 0;
    more.length = Math.min(more.length, MOST_TROUBLES);
    while (lines.length < more.length) {
      const line = { text: make("span"), next: make("span", { class: "hst-soft" }), command: commandLine() };
      line.element = make("li", {}, line.text, " ", line.next, line.command.element);
      lines.push(line);
      others.append(line.element);
    }
    lines.forEach((line, index) => {
      line.element.hidden = index >= more.length;
      if (line.element.hidden) return;
      setParts(line.text, more[index].parts);
      setText(line.next, more[index].next);
      line.command.set(more[index].command);
    });
    const waits = model.waiting.count;
    const oldest = seen.told?.waiting.oldest_s;
    const queue = waits === 0 ? "Nothing waits" : `${plural(waits, "task")} ${waits === 1 ? "waits" : "wait"}${
      oldest ? `, the oldest for ${ago(oldest)}` : ""}`;
    const minute = seen.told?.failed.minute;
    const failed = minute === undefined ? ""
      : `; ${minute === 0 ? "no failure" : plural(minute, "failure")} in the last minute`;
    setText(figures, model.status && !model.unanswered ? `${queue}${failed}.` : "");
  }

  /** Notes what only time tells: how long nobody leads, whether the queue grows, whose disk failed. */
  function notice() {
    const now = Date.now();
    const { status } = model;
    if (!status || model.unanswered) return;
    seen.leaderless_since = model.leader ? null : seen.leaderless_since ?? now;
    const waits = (status.counters?.pending ?? 0) - (status.counters?.delayed ?? 0);
    seen.queue.push({ now, waits });
    while (now - seen.queue[0].now > TREND_MS) seen.queue.shift();
    const [first] = seen.queue;
    seen.growth = now - first.now < TREND_FROM_MS ? 0 : waits - first.waits;
    for (const row of model.rows) {
      if (row.kind !== "storage_failed") continue;
      const known = seen.broken.get(row.node);
      const { at_us, node_name: name, cause, detail } = row;
      if (!known || known.at_us < at_us) seen.broken.set(row.node, { at_us, name, cause, detail });
    }
    for (const [id, { name }] of seen.broken) {
      const back = model.byName(name);
      if (back?.alive || !back) seen.broken.delete(id);
    }
  }

  async function look() {
    if (asking || document.hidden) return;
    asking = true;
    const asked = search;
    try {
      seen.about ??= await source.ask("about", {});
      const told = await source.ask("trouble", {});
      if (!told.failed || !told.waiting) throw new Error("it does not know this question");
      Object.assign(seen, { told, told_at: Date.now(), problem: null });
      const { failed } = asked ? await source.ask("trouble", { search: asked }) : told;
      failures.show(failed, seen, connectTo(model));
    } catch (error) {
      seen.problem = String(error.message ?? error);
      failures.excuse(seen.problem);
    }
    asking = false;
    show();
    if (asked !== search) look();
  }

  const timer = setInterval(look, LOOK_EVERY_MS);
  const ticking = setInterval(() => {
    // A stream that breaks is opened again at once; only a lasting silence counts.
    if (link === "live") seen.silent_since = null;
    else if (link !== "connecting") seen.lost_at ??= Date.now();
    if (link === "live") seen.lost_at = null;
    if (seen.lost_at && Date.now() - seen.lost_at > QUIET_MS) seen.silent_since = seen.lost_at;
    show();
  }, 1000);
  return {
    elements: [verdict, ...failures.elements],
    link(state) {
      link = state;
    },
    update(now) {
      const first = !model;
      model = now;
      notice();
      show();
      if (first) look();
    },
    end() {
      clearInterval(timer);
      clearInterval(ticking);
    },
  };
}

// --- failed tasks ----------------------------------------------------------------------------------------------------

function failedTasks(source, find) {
  const list = make("ul", { class: "hst-groups" });
  const hint = make("span", { class: "hst-hint", role: "status" });
  const box = make("input", { type: "search", placeholder: "function, error, node or task id", "aria-label":
    "search in failed tasks", spellcheck: "false", maxlength: MAX_SEARCH, oninput() {
    clearTimeout(waiting);
    waiting = setTimeout(() => find(box.value.trim()), SEARCH_AFTER_MS);
  } });
  const form = make("form", { role: "search", onsubmit(event) {
    event.preventDefault();
    clearTimeout(waiting);
    const text = box.value.trim();
    if (UUID.test(text)) open(text, box);
    else find(text);
  } }, box);
  const about = make("div", { class: "hst-one", tabindex: -1, role: "region", "aria-label": "one task", hidden: true,
    onkeydown(event) {
      if (event.key === "Escape") close();
    } });
  const element = make("section", { class: "hst-panel hst-failures", hidden: true },
    make("div", { class: "hst-title" }, make("h2", { text: "Failed tasks" }), form, hint),
    make("div", { class: "hst-split" }, list, about));
  const lines = new Map();
  let waiting = 0;
  let opener = null;
  let connect = "";
  let seen = { about: null };

  function line() {
    const count = make("b");
    const what = quote("");
    const error = make("bdi", { class: "hst-error" });
    const when = make("span", { class: "hst-soft" });
    const again = commandLine();
    const why = make("p", { class: "hst-soft" });
    const tasks = make("ul", { class: "hst-ids" });
    const body = make("div", { class: "hst-more", hidden: true }, tasks, why, again.element);
    const head = make("button", { type: "button", class: "hst-group", "aria-expanded": "false", onclick() {
      body.hidden = !body.hidden;
      head.setAttribute("aria-expanded", String(!body.hidden));
    } }, make("span", {}, count, " ", what), error, when);
    const row = make("li", {}, head, body);
    const known = new Map();
    return { row, update(group) {
      setText(count, `${whole.format(group.count)} ×`);
      setText(what, group.function);
      setText(error, group.error);
      const [first, last] = [moment(group.first), moment(group.last)];
      const times = first === last ? last : `${first} to ${last}`;
      const rate = group.minute > 0 ? `, ${group.minute} in the last minute` : "";
      const over = group.count - group.due;
      setParts(when, say`${times}${rate}${group.nodes.length ? " on " : ""}${join(group.nodes.map(quote))}${
        over ? `; ${over} ran again` : ""}`);
      again.set(retryCommand(group, connect));
      setText(why, retryWords(group));
      const buttons = group.tasks.map((task) => {
        if (!known.has(task.task_id)) {
          const button = make("button", { type: "button", class: "hst-id", title: task.task_id,
            text: `${clock(task.at * 1000)} …${task.task_id.slice(-8)}`, onclick: () => open(task.task_id, button) });
          known.set(task.task_id, make("li", {}, button));
        }
        return known.get(task.task_id);
      });
      const listed = new Set(group.tasks.map((task) => task.task_id));
      for (const id of known.keys()) if (!listed.has(id)) known.delete(id);
      arrange(tasks, buttons);
    } };
  }

  /** Shows these elements in this order. What has the keyboard's place stays where it is. */
  function arrange(parent, wanted) {
    for (const old of [...parent.children]) if (!wanted.includes(old)) old.remove();
    if (parent.contains(document.activeElement)) parent.append(...wanted.filter((one) => one.parentElement !== parent));
    else wanted.forEach((one, index) => {
      if (parent.children[index] !== one) parent.insertBefore(one, parent.children[index] ?? null);
    });
  }

  /** Shows all about one task, failed or not. */
  async function open(id, from) {
    opener = from;
    for (const chosen of list.querySelectorAll("[aria-current]")) chosen.removeAttribute("aria-current");
    from.setAttribute("aria-current", "true");
    about.hidden = false;
    try {
      about.replaceChildren(...describe(await source.ask("task", { task: id.toLowerCase() })));
    } catch (error) {
      about.replaceChildren(make("p", { text: String(error.message ?? error) }), closer());
    }
    about.focus();
  }

  function close() {
    about.hidden = true;
    opener?.removeAttribute("aria-current");
    opener?.focus();
  }

  const closer = () => make("button", { type: "button", class: "hst-close", text: "close", onclick: close });
  const text = (title, words) => (words?.trim() ? [make("h4", { text: title }), make("pre", { tabindex: 0,
    role: "region", "aria-label": title, class: `hst-${title}`, text: words.trimEnd() })] : []);

  function describe(told) {
    const { failed } = told;
    const steps = told.history.map((step) => make("li", {}, make("time", { text: clock(step.at_ms) }),
      make("span", {}, step.kind.replaceAll("_", " "), ...(step.node_name ? say` on ${quote(step.node_name)}` : []),
        step.attempt ? `, attempt ${step.attempt}` : "")));
    const head = make("div", { class: "hst-title" }, make("h3", {}, quote(failed?.function ?? "Task")), closer());
    const id = make("p", { class: "hst-soft hst-mono", text: told.task_id });
    const history = [make("h4", { text: "attempts" }), make("ol", { class: "hst-events" }, ...steps)];
    if (!failed) {
      return [head, id, make("p", {}, make("b", { text: told.kind.replaceAll("_", " ") }), ` ${told.sentence}`),
        ...(steps.length ? history : [])];
    }
    const facts = [`failed ${moment(failed.failed_at)}`, ...(failed.node ? [say`on ${quote(failed.node)}`] : []),
      `after ${plural(failed.attempts, "attempt")}`, `submitted ${moment(failed.submitted_at)}`,
      ...(failed.key ? [say`key ${quote(failed.key)}`] : []),
      ...(failed.retry_of ? [`it ran ${failed.retry_of} again`] : []),
      ...(failed.retried_as ? [`ran again as ${failed.retried_as}`] : [])];
    const again = failed.has_arguments
      ? [make("p", { text: "When the cause is mended, run it again:" }),
        commandLine(`hustings retry ${told.task_id}${connect}`).element]
      : [make("p", { text: "Its arguments are not kept: submit it again from its script." })];
    const hidden = seen.about?.texts === false
      ? [make("p", { text: "This page does not show what the exception said. That does:" }),
        commandLine(`hustings failed ${told.task_id}${connect}`).element] : [];
    const long = failed.message && !failed.error.endsWith(failed.message);
    return [head, make("p", { class: "hst-error" }, quote(failed.error)),
      make("p", {}, ...join(facts.map((fact) => [fact].flat()))), id, ...again, ...hidden,
      ...(long ? text("message", failed.message) : []), ...text("traceback", failed.traceback),
      ...text("output", failed.output), ...history];
  }

  return {
    elements: [element],
    excuse(problem) {
      setText(hint, problem);
    },
    show(failed, known, to) {
      [seen, connect] = [known, to];
      const searched = box.value.trim() !== "";
      element.hidden = failed.total === 0 && !searched && about.hidden;
      const of = failed.looked_at < failed.total ? ` of the latest ${whole.format(failed.looked_at)}` : "";
      setText(hint, searched ? `${plural(failed.found, "task")}${of} found` : `${plural(failed.total, "task")}${
        of && `, shown: those${of}`}`);
      const rows = failed.groups.map((group) => {
        const key = `${group.function}\n${group.alike}`;
        if (!lines.has(key)) lines.set(key, line());
        lines.get(key).update(group);
        return lines.get(key).row;
      });
      for (const [key, { row }] of lines) if (!rows.includes(row)) lines.delete(key);
      arrange(list, rows);
    },
  };
}

