/* One person, as one agent knows them: memories, conversations, changes and reads. */

import { formatLoadedCount, renderConversations, renderSessions, selectSessions } from "../conversations/list.js";
import { renderTrialButton } from "../conversations/trial.js";
import { request } from "../frame/api.js";
import { $, downloadJson, fill, h, keepPlace, renderRow, showToast, userText } from "../frame/dom.js";
import { fetchLogCursor } from "../frame/feed.js";
import { formatActor, formatMoment, plural, shorten } from "../frame/format.js";
import { clearSearch, createSearch } from "../frame/forms.js";
import {
  explainAuditor,
  hasRight,
  hooks,
  makeLink,
  mayAdd,
  mayChange,
  navigate,
  route,
  showPastBanner,
} from "../frame/frame.js";
import { showSlider } from "../frame/time.js";
import { describeAction, isReadMark, renderFactText } from "../log/facts.js";
import { showMemory } from "../memories/details.js";
import { addMemory } from "../memories/edit.js";
import { forgetMatches } from "../memories/erase.js";
import { SHARED } from "../memories/labels.js";
import { renderMemories, renderRetired } from "../memories/list.js";
import { undoAboutUser } from "../memories/undo.js";
import { erasePerson } from "./erase.js";
import { loadHistory, loadOwner, loadReads, personPath, selectEntries, selectState } from "./owner.js";
import { confirmHits } from "./search.js";
import { showUnknownPerson, watchOwner } from "./watching.js";

const READS = { search: "search", audit: "inspection", list: "listing", read: "read", count: "count" };

export async function showPerson(user, agent, requestedTab) {
  const cursor = await fetchLogCursor();
  const owner = user && (await loadOwner(user, agent));
  if (!owner) {
    showUnknownPerson(user);
    return;
  }
  const tab = requestedTab ?? chooseTab(owner);
  const time = h("div");
  const tabBar = h("nav.tabs", { "aria-label": "About this user" });
  const area = h("div");
  const hold = h("div");
  const news = watchOwner(owner, cursor, reload);
  let title = renderTitle(owner, news);
  const isMemory = (entry) => entry.what.startsWith("memory");
  let reads = [];
  let loading = null;

  async function reload() {
    await loading; // The first history could otherwise arrive later, and bring back what was erased.
    const current = await loadOwner(user, owner.agent);
    if (!current || current.agent !== owner.agent) {
      hooks.show();
      return;
    }
    if (hasRight("auditor")) [reads] = await Promise.all([loadReads(current), loadHistory(current)]);
    const quotesErasedText = await confirmHits(owner, current);
    const hasOtherAgents = JSON.stringify(listAgents(current)) !== JSON.stringify(listAgents(owner));
    Object.assign(owner, current);
    if (hasOtherAgents) title.replaceWith((title = renderTitle(owner, news)));
    if (quotesErasedText) clearSearch();
    if (hasRight("auditor")) showSlider(time, owner.entries, draw, isMemory);
    keepPlace(area, draw);
  }

  function draw() {
    fill(hold, renderHold(owner.person.hold));
    if (owner.agent) drawTabs();
    else fill(area, renderSpaces(owner.person, draw));
  }

  function drawTabs() {
    const { memories, retired, conversations } = selectState(owner);
    const entries = selectEntries(owner).filter((entry) => !isReadMark(entry));
    const tabs = [
      ["memories", "Memories", memories.length, () => renderMemories(owner, memories)],
      [
        "talks",
        "Conversations",
        hasRight("auditor")
          ? formatLoadedCount(conversations.length + selectSessions(owner.person).length, owner.person)
          : conversations.length,
        () => renderConversations(owner, conversations, draw),
      ],
      (retired.length || tab === "retired") && [
        "retired",
        "Retired",
        retired.length,
        () => renderRetired(owner, retired),
      ],
      owner.entries.length && ["changes", "Changes", entries.length, () => renderChanges(owner, entries)],
      owner.entries.length && ["reads", "Reads", reads.length, () => renderReads(owner, reads)],
    ].filter(Boolean);
    fill(
      tabBar,
      tabs.map(([path, label, count]) =>
        h(
          "a",
          { href: makeLink(["person", user, owner.agent, path]), "aria-current": tab === path && "page" },
          `${label} `,
          h("span.quiet.small.num", count),
        ),
      ),
    );
    fill(
      area,
      tabs.map(([path, , , render]) => path === tab && render()),
    );
    showPastBanner();
  }

  function searchAgain() {
    owner.search = null;
    draw();
  }

  if (!owner.agent) {
    fill($("main"), h("div.head", title, hold), area);
    draw();
    return;
  }
  const search = { memories: "Search memories", talks: "Search messages" }[tab];
  fill($("main"), h("div.head", title, hold, time, tabBar), search && h("div.head.ask", createSearch(search, searchAgain)), area);
  if (hasRight("auditor")) {
    fill(time, h("progress.thin", { "aria-label": "Reading the log" }));
    if (route.at === null && !route.q) draw(); // a long history takes a while
    loading = Promise.all([loadReads(owner), loadHistory(owner)]);
    [reads] = await loading;
    showSlider(time, owner.entries, draw, isMemory);
  } else fill(time, explainAuditor("Viewing the past"));
  draw();
  if (route.id && $("pane").hidden) showMemory(owner, route.id);
}

/** Most programs store only turns, so a person without memories opens on their conversations. */
function chooseTab({ memories, retired, conversations }) {
  const hasOnlyMessages = !memories.length && !retired.length && conversations.length > 0;
  return hasOnlyMessages && !route.id ? "talks" : "memories";
}

const listAgents = ({ person, agent }) => [...new Set([...person.agents.map((one) => one.agent), agent])];

function renderTitle(owner, news) {
  const { user, agent } = owner;
  const agents = listAgents(owner);
  const options = agents.map((name) => h("option", { selected: name === agent }, name));
  const onchange = (event) => navigate(["person", user, agents[event.target.selectedIndex], ...route.path.slice(3)]);
  const undo = () => undoAboutUser(owner).catch((error) => showToast(error.message));
  const exportPerson = () =>
    request(`${personPath(user)}/export`).then(
      (copy) => downloadJson(`${user}.json`, copy),
      (error) => showToast(error.message),
    );
  return h(
    "div.title",
    h("h1", userText(user)),
    agent && h("label.sub", "Agent ", agents.length > 1 ? h("select", { onchange }, options) : h("b", userText(agent))),
    user === SHARED && h("span.chip", "Shared with everybody"),
    news,
    h("span.gap"),
    h(
      "div.tools",
      agent && renderTrialButton(owner),
      mayAdd(agent) && h("button.little", { onclick: () => addMemory(owner) }, "Add memory…"),
      mayChange(agent) && hasRight("auditor") && h("button.little", { onclick: undo }, "Undo…"),
      mayChange(agent) && h("button.little", { onclick: () => forgetMatches(owner) }, "Forget one thing…"),
      h("button.little", { onclick: exportPerson }, "Export"),
      mayChange() && hasRight("program") && h("button.little.danger", { onclick: () => erasePerson(user) }, "Erase…"),
    ),
  );
}

/** A user's own credential is not told the reasons. */
function renderHold(hold) {
  const reasons = hold?.reasons.map((reason, n) => [n ? "; " : ": ", userText(reason)]);
  return hold && h("p.note.then", `Legal hold since ${formatMoment(hold.created)}`, reasons);
}

function renderSpaces(person, redraw) {
  const hasNamedSessions = ({ id }) => person.sessions.some(({ space, name }) => name && space === id);
  const nameSpace = (space) => space.description ?? (hasNamedSessions(space) ? "Named sessions" : space.id);
  const spaces = person.spaces.map((space) =>
    renderRow(space.created, userText(nameSpace(space)), "memory space"),
  );
  const count = person.sessions.length;
  const sessions = person.next ? `${formatLoadedCount(count, person)} sessions` : plural(count, "session");
  return [
    h("p.part", `${plural(spaces.length, "memory space")}, ${sessions}`),
    h("ul.memories", spaces, renderSessions(person, redraw)),
  ];
}

function renderChanges({ user, agent, person }, entries) {
  const subjects = new Map();
  const rows = entries.map((entry) => {
    const { id, at, fields } = entry;
    subjects.set(id, { ...subjects.get(id), ...fields });
    const { content, group } = subjects.get(id);
    const text = content && !fields.content ? h("span.quiet", userText(shorten(content))) : renderFactText(entry);
    const link = content && makeLink(group ? ["talk", user, agent, group] : ["person", user, agent], { at, id });
    return renderRow(
      at,
      text,
      `${describeAction(entry)} by ${formatActor(entry.actor ?? entry.erased?.actor, person)}`,
      link,
    );
  });
  return h("ul.memories", rows.reverse());
}

function renderReads({ user, agent, person }, reads) {
  const rows = reads.map(({ actor, action, calls, found, last, scope, queries }) => {
    const count = plural(calls, READS[action] ?? action, action === "search" ? "searches" : undefined);
    const links = (queries ?? []).map((q) => [
      " · ",
      h("a", { href: makeLink(["person", user, agent], { q }) }, userText(`“${shorten(q, 80)}”`)),
    ]);
    return renderRow(
      last,
      [h("b", userText(formatActor(actor, person))), `: ${count}`, !scope.agent && " across all agents", links],
      plural(found, "result"),
    );
  });
  return [
    h(
      "p.head.quiet.small",
      "Reads are summed by credential and hour, including yours. An inspection is a search in the console, or a read of the past.",
    ),
    h("ul.memories", rows.reverse()),
  ];
}
