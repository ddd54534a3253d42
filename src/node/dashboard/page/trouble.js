// Shows the problems that `problems/` has found, each with a command to copy, and the failed tasks.
//
// This file stands before view.js in one module and uses its functions. What users wrote is shown in text nodes, and a
// shell takes it as text in every command.

const LOOK_EVERY_MS = 4000;
// An answer about tasks that is older than this says nothing about the present.
const STALE_MS = 15_000;
const SEARCH_AFTER_MS = 300;
const MAX_SEARCH = 200;
const QUIET_MS = 3000;
const MOST_TROUBLES = 5;
const UUID = /^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$/i;

// --- commands --------------------------------------------------------------------------------------------------------

/** A word of a command. A shell (bash, zsh) takes it as this text and nothing else, also when it is pasted. */
export function shellWord(text) {
  if (/^[A-Za-z0-9_@%+=:,./-]+$/.test(text)) return text;
  if (!/[\p{C}\p{Zl}\p{Zp}']/u.test(text)) return `'${text}'`;
  // A terminal acts on control characters that are pasted, and some characters turn the text round that is shown.
  const hex = (byte) => `\\x${byte.toString(16).padStart(2, "0")}`;
  const encode = (sign) => [...new TextEncoder().encode(sign)].map(hex).join("");
  const signs = [...text].map((sign) => (/^[A-Za-z0-9 _@%+=:,./-]$/.test(sign) ? sign : encode(sign)));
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

const sum = (numbers) => numbers.reduce((all, number) => all + number, 0);

/** The option that leads a command to the cluster: the address of a node that answers. */
function connectTo(model) {
  const node = model?.leader ?? [...(model?.members.values() ?? [])].find((member) => member.alive);
  return node?.address ? ` --connect ${shellWord(node.address)}` : "";
}

/** The command with these words. Only a new node does not connect as a client. */
const commandOf = (words, connect) => words && `hustings ${words.map(shellWord).join(" ")}${words[0] === "node" ? "" : connect}`;

/** The problems of the cluster, after those of the page itself. `seen` is what the panel noticed over time. */
function findTroubles(model, seen) {
  const found = [];
  if (seen.link === KERNEL_SILENT) {
    return [{ state: "ill", parts: ["The notebook's kernel is gone, or too busy to send anything."],
      next: "What this view shows is old. After a restart of the kernel, run the cell again." }];
  }
  if (seen.silent_since) {
    found.push({ state: "ill", parts: [`This page hears nothing of its node since ${clock(seen.silent_since)}.`],
      next: "What it shows is old. If the node is dead, start it again, or open the page of another node." });
  }
  if (model.unanswered) {
    return [...found, { state: "ill", parts: ["No node says how the cluster is: ", quote(model.unanswered)],
      next: "What else is on this page is old." }];
  }
  const show = (part) => (typeof part === "string" ? part : "at" in part ? moment(part.at) : quote(part.quote));
  return [...found, ...(model.status?.verdict.problems ?? []).map((problem) => ({
    state: problem.is_severe ? "ill" : "some", parts: problem.parts.map(show), ...remedyOf(problem, model, seen) }))];
}

function remedyOf({ advice, command, remedy }, model, { about, may_act }) {
  if (remedy === "heal") {
    const how = may_act && model.controls ? "The button \"Heal all\"" : "cluster.heal() in Python";
    return { next: `${how} ends it. ${advice}` };
  }
  if (!remedy) return { next: advice, command: commandOf(command, connectTo(model)) };
  const own = may_act ? " \"Heal all\" starts nodes again." : " cluster.restart() in Python starts a node again.";
  const untold = about?.start ? "" : " Nobody told this page how nodes are started (--http-start).";
  return { next: advice + (model.controls ? own : untold),
    command: remedy.map((member) => startCommand(about?.start, member)).find(Boolean) };
}

// --- the panel -------------------------------------------------------------------------------------------------------

/** `summed` gets the counts of tasks, which come with each answer. */
function troubles(source, summed) {
  const seen = { about: null, told: null, told_at: 0, problem: null, silent_since: null, lost_at: null,
    link: "connecting", may_act: Boolean(source.act) };
  let model = null;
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
    if (seen.link === KERNEL_BUSY) {
      return [{ parts: ["The notebook's kernel is busy."], state: "unknown",
        next: "This view is up to date, but its buttons and its lists of tasks wait for the end of the cell." }];
    }
    if (!status) return [{ parts: ["Connecting to the cluster."], next: "", state: "unknown" }];
    if (!seen.told || !status.verdict.knows_tasks) {
      const why = seen.problem ? `Nobody can say how the tasks are: ${seen.problem}` : "Looking at the tasks.";
      return [{ parts: say`${quote(model.name(status.leader_node))} leads. ${why}`, next: "", state: "unknown" }];
    }
    const why = "Every node answers, tasks run, and none failed in the last 24 hours that did not run again.";
    return [{ parts: ["All is well."], next: why, state: "well" }];
  }

  function show() {
    if (!model) return;
    if (Date.now() - seen.told_at > STALE_MS) seen.told = null;
    const [worst, ...more] = judge();
    verdict.dataset.state = worst.state;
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

  async function look() {
    if (asking || document.hidden) return;
    asking = true;
    const asked = search;
    try {
      seen.about ??= await source.ask("about", {});
      const told = await source.ask("trouble", {});
      if (!told.failed || !told.waiting) throw new Error("it does not know this question");
      Object.assign(seen, { told, told_at: Date.now(), problem: null });
      summed(told.summary);
      const { failed } = asked ? await source.ask("trouble", { search: asked }) : told;
      failures.show(failed, connectTo(model));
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
    if (["live", KERNEL_BUSY].includes(seen.link)) seen.silent_since = seen.lost_at = null;
    else if (["reconnecting", "ended"].includes(seen.link)) seen.lost_at ??= Date.now();
    if (seen.lost_at && Date.now() - seen.lost_at > QUIET_MS) seen.silent_since = seen.lost_at;
    show();
  }, 1000);
  return {
    elements: [verdict, failures.element],
    link(state) {
      seen.link = state;
    },
    update(now) {
      const first = !model;
      model = now;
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
  const box = make("input", { type: "search", placeholder: "function, error, node, client or id",
    "aria-label": "search in failed tasks", spellcheck: "false", maxlength: MAX_SEARCH, oninput() {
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
  const { element: about, open } = taskView(source, () => connect);
  const element = panelOf("hst-failures", "Failed tasks", [form, hint], make("div", { class: "hst-split" }, list, about));
  element.hidden = true;
  const lines = keyed((group) => `${group.function}\n${group.alike}`, line);
  let waiting = 0;
  let connect = "";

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
    const buttons = keyed((task) => task.task_id, ({ task_id, at, text_id }) => ({
      element: make("li", {}, idButton(task_id, open, `${clock(at * 1000)} `), ...(text_id ? [" ", quote(text_id)] : [])) }));
    return { element: make("li", {}, head, body), update(group) {
      setText(count, `${whole.format(group.count)} ×`);
      setText(what, group.function);
      setText(error, group.error);
      const [first, last] = [moment(group.first), moment(group.last)];
      const times = first === last ? last : `${first} to ${last}`;
      const rate = group.minute > 0 ? `, ${group.minute} in the last minute` : "";
      const over = group.count - group.due;
      setParts(when, say`${times}${rate}${group.nodes.length ? " on " : ""}${join(group.nodes.map(quote))}${
        over ? `; ${over} ran again` : ""}`);
      again.set(commandOf(group.command, connect));
      setText(why, group.advice ?? "");
      keepInOrder(tasks, buttons(group.tasks));
    } };
  }

  return {
    element,
    excuse(problem) {
      setText(hint, problem);
    },
    show(failed, to) {
      connect = to;
      const searched = box.value.trim() !== "";
      element.hidden = failed.total === 0 && !searched && about.hidden;
      const of = failed.looked_at < failed.total ? ` of the latest ${whole.format(failed.looked_at)}` : "";
      setText(hint, searched ? `${plural(failed.found, "task")}${of} found` : `${plural(failed.total, "task")}${
        of && `, shown: those${of}`}`);
      keepInOrder(list, lines(failed.groups));
    },
  };
}

