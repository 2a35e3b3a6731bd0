/* Sign in with a one-time link, at an identity provider, or with a token or a client's secret. Secrets are sent to the server once and not stored. */

import { request } from "./api.js";
import { $, h } from "./dom.js";
import { showPane } from "./frame.js";

/** Remove the code of a one-time link from the address, before any request. */
export function takeLinkCode() {
  const found = /^#once=([\w-]+)$/.exec(location.hash);
  if (found) history.replaceState(null, "", "#/people");
  return found?.[1] ?? null;
}

export const signIn = (body) => request("session", { method: "POST", body, signal: null });

const PENDING = "sign-in";
const readPending = () => {
  try {
    return JSON.parse(sessionStorage.getItem(PENDING)) ?? {};
  } catch {
    return {};
  }
};

/** Go to the identity provider. The place to return to stays in this tab: nobody else learns whom it names. */
export async function goToIssuer() {
  const { url } = await request("issuer", {
    method: "POST",
    body: { page: new URL("../../../console", import.meta.url).href },
  });
  try {
    sessionStorage.setItem(
      PENDING,
      JSON.stringify({ state: new URL(url).searchParams.get("state"), place: location.hash }),
    );
  } catch {
    /* then it returns to the list of people */
  }
  location.assign(url);
}

/** Return what the identity provider sent, and remove it from the address before any request. Null if nobody comes from there. */
export function takeIssuerResponse() {
  const got = new URLSearchParams(location.search),
    state = got.get("state"),
    code = got.get("code"),
    begun = readPending();
  if (!code && !got.has("error")) return null;
  const own = begun.state === state;
  history.replaceState(null, "", location.pathname + (own && begun.place ? begun.place : "#/people"));
  if (code && state) return { code, state, issuer: got.get("iss") ?? undefined };
  const reason = own ? (got.get("error_description") ?? got.get("error")) : "it was not begun in this tab"; // a link could contain any text
  return { refused: reason };
}

/** Show the ways to sign in; call `onSignedIn` once somebody has. `signOutUrl` is the identity provider's. */
export function showSignIn({ ways = [], issuer }, onSignedIn, message = "", signOutUrl = null) {
  showPane(null);
  $("past").hidden = $("rail").hidden = true;
  $("shell").classList.add("bare");
  const errorNote = h("p.note.bad", { hidden: !message, role: "alert" }, message);
  const field = (name, type, text, about) => [
    h(
      "label.field",
      { for: name },
      h("span", text),
      h("input", { type, id: name, autocomplete: "off", spellcheck: "false" }),
      about && h("span.quiet.small", about),
    ),
  ];
  const submitFields = (names) => async (event) => {
    event.preventDefault();
    const fields = names.map((name) => $(name)),
      body = Object.fromEntries(fields.map((one) => [one.id, one.value]));
    try {
      await signIn(body);
      for (const one of fields) one.value = "";
      onSignedIn();
    } catch (error) {
      errorNote.hidden = false;
      errorNote.textContent = error.message;
      fields.at(-1).focus();
    }
  };
  const begin = () =>
    goToIssuer().catch((error) => {
      errorNote.hidden = false;
      errorNote.textContent = error.message;
    });
  const token = h(
    "form.card.bare",
    { onsubmit: submitFields(["token"]) },
    field("token", "password", "Token", [
      "Create one with ",
      h("code", "mnemolog tokens create --role auditor"),
      ", and the server’s ",
      h("code", "--data"),
      " folder. To also browse, change and erase users’ data, add ",
      h("code", "--role program"),
      ". On Kafka or with several tenants, add ",
      h("code", "--tenant"),
      ".",
    ]),
    h(issuer ? "button" : "button.main", "Sign in"),
  );
  const link =
    ways.includes("link") &&
    h(
      "p.note",
      "On the machine that runs the server, ",
      h("code", "mnemolog console"),
      " prints a link that opens this page once.",
    );
  $("main").replaceChildren(
    h(
      "div.door",
      h(
        "div",
        h("h1", "Sign in to mnemolog"),
        h("p.quiet", "You see what your tenant's agents remember. What you look at is recorded."),
      ),
      !issuer && link,
      errorNote,
      signOutUrl &&
        h(
          "p.note",
          `You are signed out here, but not at ${new URL(signOutUrl).host}: whoever uses this browser can sign in again as you. `,
          h("a", { href: signOutUrl }, "Sign out there, too"),
        ),
      issuer && h("p.card.bare", h("button.main.wide", { onclick: begin }, `Sign in at ${new URL(issuer).host}`)),
      issuer ? h("details", h("summary", "Sign in with a token"), token) : token,
      h(
        "details",
        h("summary", "Sign in as a client"),
        h(
          "form.card.bare",
          { onsubmit: submitFields(["client", "secret"]) },
          field("client", "text", "Client"),
          field("secret", "password", "Secret"),
          h("button", "Sign in"),
        ),
      ),
      issuer && link,
    ),
  );
  (issuer ? $("main").querySelector("button") : $("token")).focus();
}
