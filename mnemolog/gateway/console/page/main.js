/* The start of the console: sign in, show the requested screen, or explain why it cannot be shown. */

import { showConversation } from "./conversations/conversation.js";
import { showSession } from "./conversations/session.js";
import { ApiError, request } from "./frame/api.js";
import { closeDialog, openDialog } from "./frame/dialog.js";
import { $, fill, h, keepClicks, showToast, userText } from "./frame/dom.js";
import { onErasure, showLost } from "./frame/feed.js";
import { createForm, reloadPane } from "./frame/forms.js";
import {
  hasRight,
  hooks,
  isAuditorOnly,
  makeLink,
  mayRead,
  readRoute,
  route,
  session,
  showNavigation,
  showPane,
} from "./frame/frame.js";
import { handleShortcut, showShortcuts } from "./frame/keys.js";
import { leaveScreen } from "./frame/scope.js";
import { goToIssuer, showSignIn, signIn, takeIssuerResponse, takeLinkCode } from "./frame/sign-in.js";
import { showErasures } from "./log/erasures.js";
import { showLog } from "./log/log.js";
import { showSystem } from "./log/system.js";
import { showPeople } from "./people/people.js";
import { showPerson } from "./people/person.js";

const SCREENS = {
    people: showPeople,
    person: showPerson,
    talk: showConversation,
    session: showSession,
    log: showLog,
    erasures: showErasures,
    system: showSystem,
  },
  AUDITOR_SCREENS = ["log", "session", "erasures", "system"],
  SESSION_CHECK = 5 * 60_000,
  RENEWAL_PAUSE = 10_000;
let sessionChecked = 0;
let renewed = Date.now();
let renewal = null;

async function showScreen() {
  readRoute();
  hooks.step = null;
  leaveScreen();
  showLost(null);
  onErasure(reloadPane);
  onErasure(showTitle);
  try {
    if (Date.now() - sessionChecked > SESSION_CHECK) {
      Object.assign(session, { open: false, limit: null, agent: null }, await request("session"));
      sessionChecked = Date.now();
    }
    if (!hasRight("auditor")) route.at = null;
    if (isAuditorOnly() && !AUDITOR_SCREENS.includes(route.path[0])) {
      // A link to a user's page leads to that user's entries in the log.
      history.replaceState(null, "", makeLink(["log"], { at: null, q: route.path[1] }));
      readRoute();
    }
    const [name, ...rest] = route.path;
    showPane(null);
    showNavigation();
    freezeScreen();
    if (mayRead() || name === "system") await (SCREENS[name] ?? showPeople)(...rest);
    else showNoAccess();
    // What was chosen is no longer there, or was a link to this screen.
    if (document.activeElement === document.body || $("nav").contains(document.activeElement))
      $("main").focus({ preventScroll: true });
    showTitle();
  } catch (error) {
    if (!(error instanceof ApiError)) throw error;
    if (error.status === 401) {
      await renewSession();
      return;
    }
    // The last screen has lost its feed, so it must not stay.
    showPane(null);
    fill(
      $("main"),
      h(
        "div.note.bad.away",
        { role: "alert" },
        h("span", userText(error.message)),
        " ",
        h("button.little", { onclick: showScreen }, "Try again"),
      ),
    );
    showTitle();
  }
}

function showNoAccess() {
  const roles = [h("code", "program"), ", ", h("code", "reader"), " or ", h("code", "auditor")];
  const advice = h("p", "To see users’ data or the log, sign out, and sign in with the role ", roles, ".");
  fill($("main"), h("div.empty", h("h1", "This credential cannot read data"), advice));
}

function showTitle() {
  const title = $("main").querySelector("h1")?.textContent;
  document.title = title ? `${title} · mnemolog` : "mnemolog";
}

/* While the last screen is still visible, it ignores clicks, because they would affect the next one. */
function freezeScreen() {
  const main = $("main"),
    observer = new MutationObserver(() => {
      main.inert = false;
      observer.disconnect();
    });
  main.inert = main.childElementCount > 0;
  observer.observe(main, { childList: true });
}

/** Sign in again after a session has ended: at the identity provider if it was begun there, which usually asks nothing. */
async function renewSession() {
  const again = session.by === "issuer";
  session.by = null;
  try {
    if (again) {
      await goToIssuer();
      return;
    }
  } catch {
    /* the sign-in page offers the other ways */
  }
  await requireSignIn();
}

async function requireSignIn(message, signOutUrl) {
  closeDialog();
  leaveScreen();
  showLost(null);
  sessionChecked = 0;
  fill($("main"));
  showPane(null);
  showTitle();
  let known = {};
  try {
    await request("session");
  } catch (error) {
    known = error;
  }
  showSignIn(known, showScreen, message, signOutUrl);
}

/** Tell the server that the user is not idle. Feeds and timers never do, so an abandoned screen is still signed out. */
function reportActivity() {
  if (!sessionChecked || Date.now() - renewed < RENEWAL_PAUSE) return;
  renewed = Date.now();
  renewal = request("session", { signal: null }).catch(() => {}); // The screen's next request reports any error.
}

async function signOut() {
  await renewal; // Its response would set the cookie again.
  const left = await request("session", { method: "DELETE", signal: null });
  session.by = null;
  history.replaceState(null, "", "#/people");
  await requireSignIn("", left?.out);
}

async function explainFailedSignOut(error) {
  // A server that cannot record the sign-out still removes the cookie.
  if (await request("session", { signal: null }).then(() => false, ({ status }) => status === 401)) {
    session.by = null;
    await requireSignIn(error.message);
    return;
  }
  const content = [h("h2", "You are still signed in"), h("p", "Signing out has failed. ", userText(error.message))];
  openDialog("Sign out", createForm(content, h("button.main", "Try again"), signOut));
}

Object.assign(hooks, { show: showScreen, out: () => signOut().catch(explainFailedSignOut), help: showShortcuts });
document.addEventListener("keydown", handleShortcut);
keepClicks();
for (const type of ["pointerdown", "keydown", "input", "wheel"])
  addEventListener(type, reportActivity, { capture: true, passive: true });
addEventListener("hashchange", () => {
  const code = takeLinkCode();
  if (code) start(code);
  else showScreen();
});
document.querySelector(".skip").addEventListener("click", (event) => {
  event.preventDefault(); // the hash is the route
  $("main").focus();
});
addEventListener("pageshow", (event) => {
  if (event.persisted) {
    sessionChecked = 0;
    showScreen();
  }
}); // the browser's back button

async function start(code) {
  const back = code ? null : takeIssuerResponse();
  const body = code ? { once: code } : back,
    fault = code ? "This link does not work" : "Signing in was not completed";
  if (back?.refused) {
    await requireSignIn(`${fault}: ${back.refused}`);
    return;
  }
  if (body)
    try {
      await signIn(body);
      sessionChecked = 0;
    } catch (error) {
      const message = `${fault}: ${error.message}`;
      if (!(await request("session").catch(() => null))) {
        await requireSignIn(message);
        return;
      }
      showToast(`${message}. You are still signed in as before.`);
    }
  await showScreen();
}

start(takeLinkCode());
