// The description and the stack of one task. This file stands before view.js in one module and uses its functions.

const mebibytes = (bytes) => `${whole.format(bytes / 2 ** 20)} MiB`;
const lasting = (seconds) => (seconds < 90 ? duration(Math.max(0, seconds)) : ago(seconds));

function idButton(id, open, before = "") {
  const button = make("button", { type: "button", class: "hst-id", title: id, text: `${before}…${id.slice(-8)}`,
    onclick: () => open(id, button) });
  return button;
}

const preformatted = (title, ...parts) => make("pre", { tabindex: 0, role: "region", "aria-label": title,
  class: `hst-${title}` }, ...parts);
const titledText = (title, text) => (text.trim() ? [make("h4", { text: title }), preformatted(title, text.trimEnd())] : []);
const titledList = (title, items) => (items.length === 0 ? []
  : [make("h4", { text: title }), make("ol", { class: "hst-events" }, ...items)]);
const timed = (seconds, state, ...parts) => make("li", { "data-state": state },
  seconds ? make("time", { text: clock(seconds * 1000), title: moment(seconds) }) : null, make("div", {}, ...parts));

function stackParts({ threads, holds_lock, problem }) {
  const note = problem ?? (holds_lock ? "The interpreter's lock is not released, as in a long native call." : null);
  const lines = threads.flatMap(({ name, frames, own }) => [`${name} (most recent call last):\n`,
    ...frames.map((frame, index) => make(index === own ? "mark" : "span", {
      text: `  ${frame.file}:${frame.line} in ${frame.function}\n${frame.source && `    ${frame.source}\n`}` }))]);
  return [make("h4", { text: "stack" }), ...(note ? [make("p", { text: note })] : []),
    ...(lines.length > 0 ? [preformatted("stack", ...lines)] : [])];
}

function stepItem(step, open) {
  const after = step.began_at && step.ended_at ? ` after ${lasting(step.ended_at - step.began_at)}` : "";
  const until = step.until ? ` until ${moment(step.until)}` : "";
  const text = ` ${step.state}${after}${until}${step.attempts > 1 ? `, attempt ${step.attempts}` : ""} `;
  const error = step.error && make(step.traceback ? "summary" : "div", { class: "hst-error" }, quote(step.error));
  return timed(step.began_at, step.state, quote(step.call), make("span", { class: "hst-soft", text }),
    step.child && idButton(step.child, open), step.result && make("div", { class: "hst-mono" }, quote(step.result.text)),
    step.traceback ? make("details", {}, error, preformatted("traceback", step.traceback)) : error);
}

function factList(task, open) {
  const { runner, progress } = task;
  const links = (...ids) => ids[0] && make("span", {}, ...ids.map((id) => idButton(id, open)));
  const facts = {
    id: task.task_id,
    "text id": task.text_id && quote(task.text_id),
    arguments: task.arguments?.text,
    inputs: links(...task.inputs),
    options: Object.entries(task.options ?? {}).map(([name, value]) => `${name}=${JSON.stringify(value)}`).join(", "),
    key: task.key,
    client: task.client && quote(task.client),
    limit: task.limit_key && quote(task.limit_key),
    submitted: `${moment(task.submitted_at)}, ${lasting(Date.now() / 1000 - task.submitted_at)} ago`,
    runner: runner && `process ${runner.pid}: ${mebibytes(runner.memory)}, ${runner.cpu_s.toFixed(1)} s of processor time`,
    progress: progress && `${progress.done} of ${progress.total} ${progress.note}`,
    result: task.result?.text,
    parent: links(task.parent),
    "retry of": links(task.retry_of),
    "run again": links(task.retried_as),
    "last retry": task.latest_retry !== task.retried_as && links(task.latest_retry),
  };
  return make("dl", {}, ...Object.entries(facts).filter(([, value]) => value)
    .flatMap(([text, value]) => [make("dt", { text }), make("dd", {}, value)]));
}

/** A panel that shows one task at a time. `connect` returns the option that leads a command to the cluster. */
function taskView(source, connect) {
  const element = make("div", { class: "hst-one", tabindex: -1, role: "region", "aria-label": "one task", hidden: true,
    onkeydown(event) {
      if (event.key === "Escape") close();
    } });
  let opener = null;
  let requests = 0;

  function close() {
    requests += 1;
    element.hidden = true;
    opener?.removeAttribute("aria-current");
    opener?.focus();
  }

  function describe(task, stack) {
    const command = (text, ...words) =>
      [make("p", { text }), commandLine(commandOf([...words, task.task_id], connect())).element];
    return [make("p", { class: "hst-because" }, make("b", { text: task.state }), ": ", quote(task.why)),
      ...(task.error && !task.why.includes(task.error) ? [make("p", { class: "hst-error" }, quote(task.error))] : []),
      factList(task, show), stack,
      ...(task.error && task.arguments ? command("When the cause is fixed, run it again:", "retry") : []),
      ...titledList("signals that no wait has taken",
        task.signals.map(({ at, name, value }) => timed(at, "raised", quote(name), ": ", quote(value.text)))),
      ...titledList("steps", task.steps.map((step) => stepItem(step, show))),
      ...titledList("children", task.children.map((child) => timed(null, child.state, idButton(child.task_id, show),
        ...say` ${quote(child.function)}: ${quote(child.error ?? child.state)}`))),
      ...titledText("traceback", task.traceback), ...titledText("output", task.output),
      ...titledList("attempts", task.history.map(({ at_ms, kind, node_name, attempt }) => timed(at_ms / 1000, kind,
        kind.replaceAll("_", " "), ...(node_name ? say` on ${quote(node_name)}` : []), attempt ? `, attempt ${attempt}` : ""))),
      ...titledList("not shown", task.missing.map((text) => make("li", { class: "hst-soft", text }))),
      ...command("In a terminal:", "show")];
  }

  async function show(id) {
    requests += 1;
    const [request, stack, question] = [requests, make("div"), { task: id.toLowerCase() }];
    const task = await source.ask("describe", question).catch((error) => ({ problem: error.message }));
    if (request !== requests) return;
    const head = make("div", { class: "hst-title" }, make("h3", {}, quote(task.function ?? "Task")),
      make("button", { type: "button", text: "refresh", onclick: () => show(id) }),
      make("button", { type: "button", class: "hst-close", text: "close", onclick: close }));
    element.replaceChildren(head, ...(task.problem ? [make("p", { text: task.problem })] : describe(task, stack)));
    element.hidden = false;
    element.focus();
    if (!task.runner) return;
    const taken = await source.ask("stack", question).catch((error) => ({ threads: [], problem: error.message }));
    stack.append(...stackParts(taken));
  }

  return { element, open(id, from) {
    opener?.removeAttribute("aria-current");
    opener = from;
    from.setAttribute("aria-current", "true");
    show(id);
  } };
}

