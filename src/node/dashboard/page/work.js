// The view of the work: running tasks, the timeline of each runner, progress by function, clients, and the search.
//
// This file stands before view.js in one module and uses its functions. It asks nothing while it is hidden.

const WORK_EVERY_MS = 2000;
// A search may read all tasks, so it is repeated only after so many times its own duration.
const SEARCH_PAUSE = 100;
const MOST_RUNNING = 50;
const MOST_FOUND = 100;
const MOST_LANES = 200;
// The longest tasks show their line, which is read again after `LINE_S`.
const MOST_LINES = 8;
const LINE_S = 5;
const TIMELINE_S = 60;
const TREND_S = 20;
const COUNTED = ["succeeded", "failed", "cancelled", "assigned", "suspended", "waiting"];

/** A panel with a table. A cell changes only with its text, since the user may be about to click it. */
function liveTable(title, className, columns, ...controls) {
  const [body, hint, heads] = [make("tbody"), make("span", { class: "hst-hint" }), headsOf(columns)];
  const element = panelOf(className, title, [...controls, hint], scrolling(title, make("table", {}, heads, body)));
  const lines = keyed(([key]) => key, () => {
    const row = make("tr", {}, ...columns.map(() => make("td")));
    const update = ([, ...cells]) => cells.forEach((cell, index) => setParts(row.children[index], [cell].flat()));
    return { element: row, update };
  });
  return { element, hint, set(rows) {
    heads.hidden = rows.length === 0;
    keepInOrder(body, lines(rows));
  } };
}

const functionName = (name) => [make("i", { class: "hst-dot", ...coloured(name) }), quote(name)];

function progressRow(counts, find) {
  const total = sum(COUNTED.map((state) => counts[state]));
  const bar = make("div", { class: "hst-progress", "aria-hidden": "true" }, ...COUNTED.map((state) => {
    const part = make("i", { "data-state": state, text: ` ${counts[state]}` });
    part.style.flex = counts[state] ? `${counts[state]} 0 3px` : "none";
    return part;
  }));
  const name = make("button", { type: "button", class: "hst-plain", onclick: () => find(counts.function) },
    ...functionName(counts.function));
  const others = COUNTED.slice(1).filter((state) => counts[state]).map((state) => `${whole.format(counts[state])} ${state}`);
  return [counts.function, name, bar, `${whole.format(counts.succeeded)} of ${whole.format(total)}`, others.join(", ")];
}

/** One row for each runner of a node, and one for those that have ended. */
function lanes({ name, runners, timeline, problem }) {
  const bar = ({ began_ago_s, ended_ago_s, count, failed, task_id, function: called }) => {
    const [left, right] = [began_ago_s, ended_ago_s].map((seconds) => 100 * Math.max(0, 1 - seconds / TIMELINE_S));
    const title = `${count > 1 ? `${count} × ` : ""}${called}, ${lasting(began_ago_s - ended_ago_s)}${failed ? ", failed" : ""}`;
    const made = make("i", { ...coloured(called), "data-task": task_id, "data-failed": failed, title });
    Object.assign(made.style, { left: `${left}%`, width: `${right - left}%` });
    return made;
  };
  const lane = (label, spans) => [quote(name), make("div", { class: "hst-lane" }, ...spans.map(bar)),
    make("span", { class: "hst-soft", text: label })];
  const ended = timeline.filter((span) => !runners.some(({ runner }) => runner === span.runner));
  const rest = problem ? "no answer" : ended.length > 0 ? "ended" : runners.length === 0 ? "no runner" : null;
  return [...runners.map(({ runner, memory, tasks }) => lane(mebibytes(memory), [
    ...timeline.filter((span) => span.runner === runner),
    ...tasks.slice(0, 1).map((task) => ({ ...task, began_ago_s: task.running_s, ended_ago_s: 0 }))])),
  ...(rest ? [lane(rest, ended)] : [])];
}

/** The tasks in runners, the longest first. */
function runningTasks(source, open) {
  const panel = liveTable("Running, the longest first", "hst-running",
    ["task", "function", "node", "for", "CPU", "memory", "at"]);
  let notes = new Map();

  function row({ task, runner, node, note }) {
    const [first, last] = [note.samples[0], note.samples.at(-1)];
    const [seconds, grown] = [last.at - first.at, last.memory - first.memory];
    const growth = grown < 2 ** 21 ? []
      : [make("small", { class: "hst-error", text: `+${mebibytes(grown)} in ${ago(seconds)}` })];
    const { threads: [thread], problem } = note.stack ?? { threads: [] };
    const frame = thread?.frames[thread.own];
    const place = frame && `${frame.file.split("/").at(-1)}:${frame.line} in ${frame.function}`;
    return [note, idButton(task.task_id, open), functionName(task.function), quote(node.name), ago(task.running_s),
      seconds > 0 ? percent((last.cpu_s - first.cpu_s) / seconds) : "", [mebibytes(runner.memory), ...growth],
      frame ? [make("code", { text: frame.source }), make("small", { class: "hst-soft", text: place })] : problem ?? ""];
  }

  return { ...panel, async show(nodes, has_stacks) {
    const [at, before] = [performance.now() / 1000, notes];
    const all = nodes.flatMap((node) => node.runners.flatMap((runner) => runner.tasks.map((task) => ({ task, runner, node }))));
    const shown = all.sort((a, b) => b.task.running_s - a.task.running_s).slice(0, MOST_RUNNING);
    notes = new Map();
    for (const one of shown) {
      const key = `${one.task.task_id} ${one.runner.pid}`;
      one.note = before.get(key) ?? { samples: [], asked_at: -Infinity };
      one.note.samples = [...one.note.samples.filter((sample) => at - sample.at < TREND_S), { ...one.runner, at }];
      notes.set(key, one.note);
    }
    const count = sum(nodes.flatMap(({ runners }) => runners.map(({ task_count }) => task_count)));
    setText(panel.hint, `${count > shown.length ? `${shown.length} of ` : ""}${plural(count, "task")}`);
    panel.set(shown.map(row));
    for (const { task, note } of shown.slice(0, has_stacks ? MOST_LINES : 0)) {
      if (task.running_s < LINE_S || at - note.asked_at < LINE_S) continue;
      Object.assign(note, { asked_at: at, stack: await source.ask("stack", { task: task.task_id }) });
      panel.set(shown.map(row));
    }
  } };
}

function taskSearch(source, open) {
  const state = make("select", { "aria-label": "state", onchange: () => refresh() },
    make("option", { value: "", text: "any state" }), ...STATES.map((text) => make("option", { value: text, text })));
  const box = make("input", { type: "search", placeholder: "function, key or task id", "aria-label": "search in tasks",
    spellcheck: "false", maxlength: MAX_SEARCH });
  const [client, limit] = ["client", "limit key"].map((name) => make("input", { type: "search", placeholder: name,
    "aria-label": name, spellcheck: "false", size: 12 }));
  const form = make("form", { class: "hst-ask", role: "search", onsubmit(event) {
    event.preventDefault();
    find(box.value.trim());
  } }, state, box, client, limit, make("button", { text: "search" }));
  const panel = liveTable("Tasks", "hst-tasks",
    ["task", "text id", "function", "state", "node", "client", "limit", "key", "why"], form);
  let [search, requests, due_ms] = [{ search: "" }, 0, 0];

  async function refresh() {
    requests += 1;
    const [request, began] = [requests, performance.now()];
    const { tasks = [], message } = await source.ask("search", { ...search, state: state.value })
      .catch((error) => error);
    if (request !== requests) return;
    due_ms = message ? 0 : began + (performance.now() - began) * SEARCH_PAUSE;
    const count = `${tasks.length < MOST_FOUND ? "" : "the first "}${plural(tasks.length, "task")}`;
    setText(panel.hint, message ?? `${count} at ${clock(Date.now())}`);
    panel.set(tasks.map((task) => [task.task_id, idButton(task.task_id, open), quote(task.text_id ?? ""),
      quote(task.function), task.state, ...[task.node_name, task.client, task.limit_key, task.key,
        task.error ?? task.waits_for]
        .map((text) => quote(text ?? ""))]));
  }

  function find(text) {
    [box.value, search] = [text, { search: text, client: client.value, limit_key: limit.value }];
    if (UUID.test(text)) open(text, box);
    panel.element.scrollIntoView({ block: "nearest" });
    refresh();
  }

  function findClient(name) {
    client.value = name;
    find("");
  }

  return { ...panel, find, findClient, tick: () => performance.now() >= due_ms && refresh() };
}

function work(source) {
  let [model, about, is_asking] = [null, null, false];
  const { element: described, open } = taskView(source, () => connectTo(model));
  const [running, search] = [runningTasks(source, open), taskSearch(source, open)];
  const waits = liveTable("Waiting for a signal", "hst-waits", ["such as", "function", "tasks", "signal", "not taken"]);
  const functions = liveTable("Functions", "hst-functions", ["function", "progress", "succeeded", "others"]);
  const clients = liveTable("Clients", "hst-clients", ["client", "slots in use", "waiting"]);
  const stream = make("div", { class: "hst-lanes hst-scroll", onpointerup({ target }) {
    if (target.dataset.task) open(target.dataset.task, target);
  } });
  const timeline = panelOf("", "Runners", [make("span", { class: "hst-hint", text: "the last minute, and memory now" })],
    stream);
  const element = make("div", { class: "hst-work", hidden: true }, make("div", { class: "hst-main" },
    running.element, waits.element, timeline, clients.element, functions.element, search.element), described);
  waits.element.hidden = true;
  setText(functions.hint, "of the tasks that the cluster holds");

  function showClients({ clients: listed = [], client_count = 0 }) {
    // Without texts, the names are only numbers.
    const named = (name) => (about.texts
      ? make("button", { type: "button", class: "hst-plain", onclick: () => search.findClient(name) }, quote(name))
      : name);
    const some = client_count > listed.length ? `${listed.length} of ` : "";
    setText(clients.hint, `${some}${plural(client_count, "client")}`);
    clients.set(listed.map(({ name, slots, waiting }) =>
      [name, named(name), `${+slots.toFixed(2)}`, whole.format(waiting)]));
  }

  async function refresh() {
    if (is_asking || element.hidden || document.hidden) return;
    is_asking = true;
    try {
      about ??= await source.ask("about", {});
      const { nodes } = await source.ask("runners", {});
      showClients(model?.status ?? {});
      stream.replaceChildren(...nodes.sort(byName).flatMap(lanes).slice(0, MOST_LANES).flat());
      await Promise.all([running.show(nodes, about.texts), search.tick()]);
    } catch (error) {
      setText(running.hint, error.message);
    }
    is_asking = false;
  }

  const timer = setInterval(refresh, WORK_EVERY_MS);
  return {
    element,
    show(is_shown) {
      element.hidden = !is_shown;
      refresh();
    },
    sum(summary) {
      functions.set(summary.functions.map((counts) => progressRow(counts, search.find)));
      waits.element.hidden = summary.waits.length === 0;
      waits.set(summary.waits.map((wait) => [[wait.function, wait.signal, wait.unread].join("\n"),
        idButton(wait.task_id, open), functionName(wait.function), whole.format(wait.count), quote(wait.signal),
        make("bdi", { class: "hst-error", text: wait.unread })]));
    },
    update(now) {
      model = now;
    },
    end: () => clearInterval(timer),
  };
}

